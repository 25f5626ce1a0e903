/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* One step of the search in an access list (include/lb/admit.h). */
#ifndef LB_BPF_LIB_ACL_NODE_H
#define LB_BPF_LIB_ACL_NODE_H

#include <lb/admit.h>

/*
 * Returns 1 when a - b - borrow is below zero, else 0. It computes this without a branch: the
 * processor could not predict a branch for each key, and the verifier would follow every one.
 */
static __always_inline __u64 below(__u64 a, __u64 b, __u64 borrow)
{
	__u64 r = (~a & b) | (~(a ^ b) & (a - b - borrow));

	asm volatile("" : "+r"(r));
	return r >> 63;
}

/* Returns the child of <n> to go to: the number of keys that are not greater than the address. */
static __always_inline __u32 acl_v4_child(const struct lb_acl_v4_node *n, __u32 addr)
{
	__u64 beyond = 0;

	for (int i = 0; i < LB_ACL_V4_KEYS; i++) {
		__u64 r = (__u64)addr - n->key[i];

		asm volatile("" : "+r"(r));
		beyond += r >> 63;
	}
	return LB_ACL_V4_KEYS - beyond;
}

static __always_inline __u32 acl_v6_child(const struct lb_acl_v6_node *n, __u64 high, __u64 low)
{
	__u64 beyond = 0;

	for (int i = 0; i < LB_ACL_V6_KEYS; i++)
		beyond += below(high, n->key[i].high, below(low, n->key[i].low, 0));
	return LB_ACL_V6_KEYS - beyond;
}

#endif
