/* SPDX-License-Identifier: MIT */
/* Tells where an address is, as the routes of this host say. Any thread. */
#ifndef LB_HOST_NETWORKS_H
#define LB_HOST_NETWORKS_H

#include "base/addr.h"
#include "host/scope.h"

enum lb_host_locality {
	LB_HOST_ELSEWHERE,
	LB_HOST_HERE,      /* an address of this host, also as part of a local prefix */
	LB_HOST_BROADCAST, /* the broadcast address of one of its networks */
};

/*
 * Looks <addr> up in a copy of the local routing table. That needs no system call, except when the
 * copy is a second old at <now_ns>, which is of lb_clock_ns().
 */
enum lb_host_locality lb_host_locality_of(const struct lb_addr *addr, uint64_t now_ns);

/*
 * Calls <fn> with the prefix of each local route in the local table as it is now. The routes that
 * the kernel makes for the single addresses of interfaces are left out, and so is 127.0.0.0/8.
 * Returns 0 or -errno.
 */
int lb_host_each_local_route(void (*fn)(void *arg, const struct lb_scope *to), void *arg);

/*
 * Asks the kernel for the network that this host shares with <peer>. False: there is none, because
 * <peer> is behind a gateway, has no route, or is this host.
 */
bool lb_host_network_of(const struct lb_addr *peer, struct lb_scope *ret);
bool lb_network_has(const struct lb_scope *network, const struct lb_addr *addr);

/*
 * Whether this host answers a packet that it forwards from <sender> to <to> with an ICMP redirect.
 * False for IPv6, where a host takes redirects only from a gateway with a link-local address.
 */
bool lb_host_redirects(const struct lb_addr *sender, const struct lb_addr *to);

#endif
