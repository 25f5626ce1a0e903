/* SPDX-License-Identifier: MIT */
/*
 * Decides on which interfaces this node looks for its peers. Each is a *network*. A VRRP interface
 * (keepalived's use_vmac) has the same MAC address on all nodes, so it belongs to the network of
 * its parent.
 *
 * The clients in this host's containers never arrive at another node. A veth that leads only to
 * single addresses is a *stub*, and no network. A bridge of veths without a router is an *inner*
 * network: peers can be there only if the nodes are containers themselves. Pure.
 */
#ifndef LB_PASSING_NETWORKS_H
#define LB_PASSING_NETWORKS_H

#include <lb/passing.h>

#include "host/extent.h"

struct lb_passing_networks {
	struct lb_passing_iface {
		uint32_t ifindex; /* 0: there is none */
		lb_mac_word mac;
		char name[IF_NAMESIZE];
		bool inner;
	} all[LB_PASSING_NETWORKS];
	struct lb_passing_vrrp {
		uint32_t ifindex, parent;
	} vrrp[LB_PASSING_IFACES - LB_PASSING_NETWORKS];
	uint32_t stubs[LB_PASSING_IFACES]; /* their ifindex */
	uint32_t count, vrrp_count, stubs_count;
	bool too_many; /* an interface with an address is left out */
};

/* The interfaces of this host. */
struct lb_passing_host {
	const struct lb_netlink_iface *ifaces;
	const enum lb_extent *extents; /* one for each */
	size_t count;
	size_t attached; /* so many have the program, and come first */
};

void lb_passing_networks_choose(struct lb_passing_networks *ret,
				const struct lb_passing_host *host);

#endif
