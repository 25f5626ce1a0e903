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

#include "lib/acl_node.h"
#include "lib/chunks.h"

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
