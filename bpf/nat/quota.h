/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Finds this node's quota of a limit that a cluster shares: see include/lb/quota.h. */
#ifndef LB_BPF_NAT_QUOTA_H
#define LB_BPF_NAT_QUOTA_H

#include <lb/nat.h>
#include <lb/quota.h>

#include "lib/hook.h"

/* Neither table is pinned: a new daemon knows nothing of the loans of the one before. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_quotas);
} lb_nat_quotas SEC(".maps");

/* The keys that the node tracks. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, LB_QUOTAS_MAX);
	__type(key, __u64);   /* lb_quota_key() */
	__type(value, __u32); /* index in lb_quotas.all */
} lb_nat_keys SEC(".maps");

#define NAT_NO_QUOTA LB_QUOTAS_MAX

struct nat_quota_addr {
	lb_mapped_ip addr;
};

static __always_inline struct lb_quotas *nat_quotas(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_nat_quotas, &zero);
}

/* The number of nodes that limits are divided by. */
static __always_inline __u32 nat_nodes(void)
{
	const struct lb_quotas *all = nat_quotas();
	__u32 nodes = all ? *(volatile __u32 *)&all->node.nodes : 0;

	return nodes ?: 1;
}

/* Whether a loan of connections has ended, and the daemon has not lowered the limits yet. */
static __always_inline bool nat_has_stale_slots(const struct lb_nat_rule *rule, __u64 now)
{
	const struct lb_quotas *all = rule->flags & LB_NAT_RULE_SHARED_SLOTS ? nat_quotas() : NULL;

	return all && now / 1000 >= *(volatile __u64 *)&all->node.slots_until_us;
}

static __always_inline struct lb_quota *nat_quota_at(__u64 at)
{
	struct lb_quotas *all = nat_quotas();

	asm volatile("" : "+r"(at)); /* keeps clang from testing a copy of it */
	if (!all || at >= LB_QUOTAS_MAX)
		return NULL;
	/*
	 * Keeps the address behind the test. Otherwise the verifier of 7.3 loses the bounds where
	 * both branches meet, and checks the whole program a second time.
	 */
	asm volatile("" : "+r"(at));
	return &all->all[at];
}

/*
 * Returns the index of the quota of <client>, or NAT_NO_QUOTA. <name> is lb_nat_rule.shared_name.
 * Without a client it is that of the whole rule. Not static: the verifier checks it once.
 */
__noinline __u32 nat_find_quota(__u64 name, __u32 kind, const struct nat_quota_addr *client)
{
	const struct lb_quotas *all = nat_quotas();
	const lb_mapped_ip none = {};
	const __u32 *at;
	__u64 key;

	if (!all || !*(volatile __u32 *)&all->node.keys)
		return NAT_NO_QUOTA;
	key = client ? lb_quota_key(name, kind, client->addr, 0)
		     : lb_quota_key(name, kind, none, 0);
	at = bpf_map_lookup_elem(&lb_nat_keys, &key);
	return at ? *at : NAT_NO_QUOTA;
}

/* The quota of the client <addr>. NULL: the node does not track it, and has its own quota. */
static __always_inline struct lb_quota *nat_quota_of(const struct lb_nat_rule *rule, __u32 kind,
						     const __be32 addr[4])
{
	return nat_quota_at(nat_find_quota(rule->shared_name, kind, (const void *)addr));
}

#endif
