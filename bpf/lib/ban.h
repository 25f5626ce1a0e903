/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Finds out whether a client is banned: see include/lb/ban.h. */
#ifndef LB_BPF_LIB_BAN_H
#define LB_BPF_LIB_BAN_H

#include <linux/bpf.h>

#include <bpf/bpf_helpers.h>

#include <lb/ban.h>

/* The banned prefixes. The value means nothing. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, LB_BANS_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_ban_key);
	__type(value, __u8);
} lb_bans SEC(".maps");

/* The scope of each rule. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_BAN_RULES_MAX);
	__type(key, __u32); /* rule */
	__type(value, __u64);
} lb_ban_scopes SEC(".maps");

/* How many bans there are. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct lb_ban_counts);
} lb_ban_counts SEC(".maps");

/* Whether the client at <addr> is banned in <rule>. IPv4 addresses are mapped. */
static __always_inline bool ban_holds(__u32 rule, const __be32 addr[4])
{
	struct lb_ban_key key = {.bits = 0};
	const struct lb_ban_counts *counts = bpf_map_lookup_elem(&lb_ban_counts, &key.bits);
	const __u64 *scope;

	if (!counts || !(counts->in_all_rules | counts->in_one_rule))
		return false;
	key.bits = rule;
	scope = bpf_map_lookup_elem(&lb_ban_scopes, &key.bits);
	key.bits = LB_BAN_HEAD_BITS + 128;
	key.ipv6 = !lb_ip_is_mapped(addr);
	for (int i = 0; i < 4; i++)
		key.addr[i] = addr[i];
	if (counts->in_all_rules && bpf_map_lookup_elem(&lb_bans, &key))
		return true;
	if (!counts->in_one_rule || !scope)
		return false;
	key.scope = *scope;
	return bpf_map_lookup_elem(&lb_bans, &key);
}

#endif
