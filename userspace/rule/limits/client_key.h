/* SPDX-License-Identifier: MIT */
/*
 * Defines what counts as one client: an IPv4 address, also in IPv4-mapped form, or an IPv6 prefix.
 * A host in an IPv6 network can use any number of its addresses, so a single one does not identify
 * it. Ports do not matter. All nodes of a cluster compute the same keys.
 *
 * This file knows no descriptor, session or clock.
 */
#ifndef LB_LIMITS_CLIENT_KEY_H
#define LB_LIMITS_CLIENT_KEY_H

#include <stdint.h>

#include "base/addr.h"

/* A network of IPv6 has this prefix (RFC 4291, 2.5.4). */
#define LB_CLIENT_IPV6_PREFIX 64u

/* Writes the first address of the prefix of <addr>; IPv4 in IPv4-mapped form. */
void lb_client_key(const struct lb_addr *addr, uint32_t ipv6_prefix, uint8_t key[16]);
/* Hashes the client of <addr>, with LB_CLIENT_IPV6_PREFIX. Never 0. */
uint64_t lb_client_hash(const struct lb_addr *addr);

#endif
