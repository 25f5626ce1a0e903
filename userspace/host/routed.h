/* SPDX-License-Identifier: MIT */
/*
 * Finds interfaces that have no address of their own but carry traffic, because a route leads over
 * them. BGP unnumbered is an example: its interfaces have link-local IPv6 addresses only.
 */
#ifndef LB_HOST_ROUTED_H
#define LB_HOST_ROUTED_H

#include <stddef.h>
#include <stdint.h>

/*
 * Maximum number of routes that are examined for each address family. A host that speaks BGP may
 * have a million routes, and those over its uplinks are soon found.
 */
#define LB_ROUTED_LOOKS 16384

/*
 * Sets each element of <ifindex> to 0 whose interface a route leads over. Link-local and multicast
 * prefixes do not count, as every interface has them. Returns the number of these elements, or
 * -errno.
 */
int lb_routed_strike(uint32_t *ifindex, size_t count);

#endif
