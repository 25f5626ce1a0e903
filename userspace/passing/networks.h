/* SPDX-License-Identifier: MIT */
/*
 * Decides on which interfaces this node looks for its peers. Each is a *network*. A VRRP interface
 * (keepalived's use_vmac) has the same MAC address on all nodes, so it belongs to the network of
 * its parent. Pure.
 */
#ifndef LB_PASSING_NETWORKS_H
#define LB_PASSING_NETWORKS_H

#include <lb/passing.h>

#include "host/netlink.h"

struct lb_passing_networks {
	struct lb_passing_iface {
		uint32_t ifindex; /* 0: there is none */
		lb_mac_word mac;
		char name[IF_NAMESIZE];
	} all[LB_PASSING_NETWORKS];
	struct lb_passing_vrrp {
		uint32_t ifindex, parent;
	} vrrp[LB_PASSING_IFACES - LB_PASSING_NETWORKS];
	uint32_t count, vrrp_count;
	bool too_many; /* an interface with an address is left out */
};

/* Chooses among the <count> Ethernet interfaces that have the program. */
void lb_passing_networks_choose(struct lb_passing_networks *ret,
				const struct lb_netlink_iface *ifaces, size_t count);

#endif
