/* SPDX-License-Identifier: MIT */
/* The addresses that Services can get. Pure. */
#ifndef LB_TOOLS_KUBE_POOL_H
#define LB_TOOLS_KUBE_POOL_H

#include "base/addr.h"

#define LB_KUBE_POOL_RANGES_MAX 256

/* All zero is an empty pool. */
struct lb_kube_pool {
	struct lb_kube_range {
		uint8_t first[16], last[16]; /* of lb_addr_to_bytes() */
	} ranges[LB_KUBE_POOL_RANGES_MAX];
	size_t count;
};

/*
 * Adds "10.0.0.0/28", "10.0.0.5-10.0.0.9" or a single address. A prefix of 256 addresses or more
 * lacks its first and last one. False: <text> is none of these, or the pool is full.
 */
bool lb_kube_pool_add(struct lb_kube_pool *p, const char *text);
bool lb_kube_pool_has(const struct lb_kube_pool *p, const struct lb_addr *addr);

/* All zero is the place before the first address. */
struct lb_kube_pool_cursor {
	size_t range;
	struct lb_addr addr;
};
/* Moves <at> to the next address with this result of lb_kube_family(). False: none is left. */
bool lb_kube_pool_next(const struct lb_kube_pool *p, int family, struct lb_kube_pool_cursor *at);

#endif
