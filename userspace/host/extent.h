/* SPDX-License-Identifier: MIT */
/*
 * Tells by the routes how far an interface leads. Its kind does not show that: a veth may lead into
 * a container, or out of the one in which this node runs.
 */
#ifndef LB_HOST_EXTENT_H
#define LB_HOST_EXTENT_H

#include "host/netlink.h"

/* The widest route of an interface counts. */
enum lb_extent {
	LB_EXTENT_UNKNOWN,
	LB_EXTENT_HOSTS, /* single addresses */
	LB_EXTENT_SUBNET,
	LB_EXTENT_ROUTER,
};

/* Whether <i> is one end of a virtual cable. */
bool lb_iface_is_pair(const struct lb_netlink_iface *i);
/*
 * Fills one element of <ret> for each of <ifaces>. All are unknown on a host without virtual
 * cables, and if the routes are too many or cannot be read.
 */
void lb_extents_read(enum lb_extent *ret, const struct lb_netlink_iface *ifaces, size_t count);

#endif
