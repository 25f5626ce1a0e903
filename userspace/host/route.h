/* SPDX-License-Identifier: MIT */
/* Finds out where packets of a graft leave this host. */
#ifndef LB_HOST_ROUTE_H
#define LB_HOST_ROUTE_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/graft.h>

#include "host/netlink.h"
#include "host/tcp_settings.h"
#include "host/tuple.h"

struct mnl_socket;

/* Maximum number of gateways of one route that are examined. */
#define LB_GRAFT_ROUTE_GATEWAYS_MAX 32u

/* The next hop of a packet that we send. */
struct lb_graft_hop {
	bool local;       /* the peer is on this host */
	bool neighbour;   /* no gateway is between this host and the peer */
	bool for_sockets; /* a policy rule chose the route: a program finds it only by <gateway> */
	uint32_t ifindex; /* interface by which the packet leaves; lo for a local peer */
	uint32_t table;   /* the routing table that has the route */
	/*
	 * The gateway that the kernel has chosen for this flow among several, or the peer itself
	 * when it is a neighbour. Family 0: no choice is needed.
	 */
	struct lb_graft_gateway gateway;
	struct lb_graft_gateway others[LB_GRAFT_ROUTE_GATEWAYS_MAX]; /* all gateways of the route */
	size_t others_count;
	struct lb_netlink_scope route; /* the prefix of peers that the route is for */
	struct lb_route_metrics metrics;
};
/* Opens a socket for lb_graft_route_get(). 0 or -errno. */
int lb_graft_route_open(struct mnl_socket **ret);
/*
 * Finds the route from <tuple>'s daddr to its saddr. 0; -EHOSTUNREACH; -EOPNOTSUPP: a BPF program
 * cannot follow the route. Such a route is link-local, encapsulated or multicast. One thread at a
 * time.
 */
int lb_graft_route_get(struct mnl_socket *s, const struct lb_graft_tuple *tuple,
		       struct lb_graft_hop *ret);

#endif
