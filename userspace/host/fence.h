/* SPDX-License-Identifier: MIT */
/*
 * Closes all ports of some addresses but the listed ones, by a table of nftables. Without it,
 * programs that listen on all addresses would also answer at a service's address. Needs
 * CAP_NET_ADMIN.
 */
#ifndef LB_HOST_FENCE_H
#define LB_HOST_FENCE_H

#include <sys/types.h>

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
	/* Ports that clients on this host cannot use either. */
	struct lb_fence_port *closed;
	size_t closed_count;
	/* An open port is closed while a socket on all addresses would get its clients. */
	bool bars_wildcards;
	/* Only sockets of this user may answer other hosts from the addresses. NULL: all may. */
	const uid_t *owner;
	bool bars_dnat; /* also keep DNAT rules of other tables off the addresses; uses conntrack */
	bool yields;    /* leave the table alone if it has rules at all */
};

/*
 * Replaces the table in one step, unless it is right. Without addresses, removes it. 0 or -errno.
 */
int lb_fence_set(const struct lb_fence *f);
/* Calls <fn> for each port that <table> lists as open or closed, if it exists. 0 or -errno. */
int lb_fence_each_port(const char *table, void (*fn)(void *arg, const struct lb_fence_port *p),
		       void *arg);
/* Whether the kernel lacks the module nft_socket, which <bars_wildcards> needs. */
bool lb_fence_misses_wildcards(void);

#endif
