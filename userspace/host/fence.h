/* SPDX-License-Identifier: MIT */
/*
 * Closes all ports of some addresses but the listed ones, by a table of nftables. Without it,
 * programs that listen on all addresses would also answer at a service's address. Needs
 * CAP_NET_ADMIN.
 */
#ifndef LB_HOST_FENCE_H
#define LB_HOST_FENCE_H

#include "base/addr.h"

struct lb_fence_port {
	struct lb_addr addr;
	int protocol; /* IPPROTO_TCP or IPPROTO_UDP */
};

struct lb_fence {
	const char *table; /* in the family inet */
	struct lb_addr *addresses;
	size_t addresses_count;
	struct lb_fence_port *open;
	size_t open_count;
	bool bars_dnat; /* also keep DNAT rules of other tables off the addresses; uses conntrack */
	bool yields;    /* leave the table alone if it has rules at all */
};

/*
 * Replaces the table in one step, unless it is right. Without addresses, removes it. 0 or -errno.
 */
int lb_fence_set(const struct lb_fence *f);

#endif
