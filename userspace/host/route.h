/* SPDX-License-Identifier: MIT */
/* Asks the kernel for the route to one peer. Some microseconds; any thread. */
#ifndef LB_HOST_ROUTE_H
#define LB_HOST_ROUTE_H

#include "base/addr.h"
#include "host/tcp_settings.h"
#include "host/tuple.h"

struct lb_host;

struct lb_route {
	uint32_t ifindex; /* interface to the peer; 0: the peer is this host */
	uint32_t mtu;     /* the MTU of that interface */
	uint32_t hop;     /* next hop, for LB_GRAFT_HOP_MASK; 0: the kernel finds it by itself */
	uint32_t table;   /* the routing table that has the route */
	bool joins;       /* new TCP flows need sockets there: see offloads.h */
	struct lb_route_metrics
		metrics; /* needs_socket: only for flows that are forwarded already */
};
/*
 * Finds the route of our packets from <tuple>'s daddr to its saddr, as the kernel sees it now. 0
 * with *ret. A transparent tuple without a daddr stands for all clients that this host does not
 * single out (singled_out.h).
 *
 * -EPERM: an IPsec policy may apply to the packets, or to those of the peer. -EHOSTUNREACH: there
 * is no route. -EOPNOTSUPP: a BPF program cannot follow the route; obstacles.h has the reasons.
 */
int lb_host_route(struct lb_host *h, const struct lb_tuple *tuple, struct lb_route *ret);

/*
 * Whether <addr> belongs to this host now, also as part of a local prefix (`ip route add local`).
 * True also when the kernel does not answer. bind(2) does not tell: with net.ipv4.ip_nonlocal_bind
 * (or the IPv6 setting) it takes any address.
 */
bool lb_own_address_is_here(const struct lb_addr *addr);
/*
 * Finds the address that the kernel uses for connections to <to>, with port 0. False: it has no
 * route. connect(2) on a datagram socket tells that only while a local port is free.
 */
bool lb_own_address_for(const struct lb_addr *to, struct lb_addr *ret);
/* The same over the open socket of <h>, for callers that ask for thousands of addresses. */
bool lb_host_own_address_for(struct lb_host *h, const struct lb_addr *to, struct lb_addr *ret);
/* The same for datagrams, which policy rules may send by another route. */
bool lb_own_address_for_udp(const struct lb_addr *to, struct lb_addr *ret);
/* Returns the interface by which the kernel reaches <to>. 0: it has no route. */
uint32_t lb_own_interface_for(const struct lb_addr *to);

#endif
