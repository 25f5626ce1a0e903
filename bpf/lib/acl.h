/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The search in an access list (include/lb/admit.h) decides whether an address is allowed.
 * userspace/rule/limits/acl.c builds the lists and does the same search.
 *
 * The kernel's own LPM trie would visit a node for every bit that tells two prefixes apart, each in
 * a cache line of its own (kernel/bpf/lpm_trie.c): more than 20 of them for a million prefixes.
 */
#ifndef LB_BPF_LIB_ACL_H
#define LB_BPF_LIB_ACL_H

#include <bpf/bpf_endian.h>

#include <lb/admit.h>

#include "lib/chunks.h"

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

struct lb_acl_v4_list {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_INNER_MAP | BPF_F_MMAPABLE);
	CHUNKS_TYPES(struct lb_acl_v4_node);
};

struct lb_acl_v6_list {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_INNER_MAP | BPF_F_MMAPABLE);
	CHUNKS_TYPES(struct lb_acl_v6_node);
};

/* The access list of each rule for IPv4 clients: an array of its own. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, LB_ADMIT_RULES_MAX);
	__type(key, __u32); /* rule */
	__array(values, struct lb_acl_v4_list);
} lb_acl_v4 SEC(".maps");

/* The same for IPv6 clients. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, LB_ADMIT_RULES_MAX);
	__type(key, __u32);
	__array(values, struct lb_acl_v6_list);
} lb_acl_v6 SEC(".maps");

/* True also when the rule has no list in lb_acl_v4: then the daemon decides. */
static __always_inline bool acl_v4_allows(__u32 rule, __u32 addr)
{
	void *list = bpf_map_lookup_elem(&lb_acl_v4, &rule);
	__u32 at = 0, child;
	bool allowed = true;

	if (!list)
		return true;
	for (int level = 0; level < LB_ACL_LEVELS; level++) {
		const struct lb_acl_v4_node *n = bpf_map_lookup_elem(list, &at);

		if (!n)
			break;
		child = acl_v4_child(n, addr);
		allowed = n->verdicts >> (child & 31) & 1;
		at = at * (LB_ACL_V4_KEYS + 1) + child + 1;
	}
	return allowed;
}

static __always_inline bool acl_v6_allows(__u32 rule, __u64 high, __u64 low)
{
	void *list = bpf_map_lookup_elem(&lb_acl_v6, &rule);
	__u32 at = 0, child;
	bool allowed = true;

	if (!list)
		return true;
	for (int level = 0; level < LB_ACL_LEVELS; level++) {
		const struct lb_acl_v6_node *n = bpf_map_lookup_elem(list, &at);

		if (!n)
			break;
		child = acl_v6_child(n, high, low);
		allowed = n->verdicts >> (child & 31) & 1;
		at = at * (LB_ACL_V6_KEYS + 1) + child + 1;
	}
	return allowed;
}

static __always_inline bool acl_allows(__u32 rule, const __be32 addr[4])
{
	if (lb_ip_is_mapped(addr))
		return acl_v4_allows(rule, bpf_ntohl(addr[3]));
	return acl_v6_allows(rule, (__u64)bpf_ntohl(addr[0]) << 32 | bpf_ntohl(addr[1]),
			     (__u64)bpf_ntohl(addr[2]) << 32 | bpf_ntohl(addr[3]));
}

#endif
