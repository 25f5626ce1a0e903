/* SPDX-License-Identifier: MIT */
/*
 * The gateways of grafts whose route has several. The kernel chooses a gateway for each flow, by
 * addresses and ports. A BPF program cannot do that by itself, so the daemon tells it which gateway
 * to use (lb_graft_hops, include/lb/graft.h). The kernel may choose another gateway when one stops
 * answering, or answers again.
 */
#ifndef LB_HOST_GATEWAYS_H
#define LB_HOST_GATEWAYS_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/graft.h>

#include "host/netlink.h"
#include "host/route.h"

struct lb_graft_hops;

/* <shared> is the memory of the map lb_graft_hops, and stays the caller's. 0 or -errno. */
int lb_graft_hops_open(struct lb_graft_hops **ret, struct lb_graft_gateway *shared);
/* NULL inside is fine. */
void lb_graft_hops_close(struct lb_graft_hops **h);

/*
 * Returns the index of the entry with <gateway>, and makes the entry when there is none. 0: the
 * table is full. Any thread.
 */
uint32_t lb_graft_hops_enter(struct lb_graft_hops *h, const struct lb_graft_gateway *gateway);
/*
 * Like lb_graft_hops_enter() for the gateway of <hop>, and watches the gateways of its route from
 * now on. 0 also when the kernel finds the gateway by itself. Any thread.
 */
uint32_t lb_graft_hops_get(struct lb_graft_hops *h, const struct lb_graft_hop *hop);

/* Descriptor that is readable when lb_graft_hops_follow() may have changes to read. */
int lb_graft_hops_fd(const struct lb_graft_hops *h);
/*
 * Reads changes of gateways. True when the kernel may now choose other gateways for peers in
 * <scope>. Only one thread calls this.
 */
bool lb_graft_hops_follow(struct lb_graft_hops *h, struct lb_netlink_scope *scope);

#endif
