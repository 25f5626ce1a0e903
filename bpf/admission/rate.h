/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The kernel's side of `rate_limit`: refuses the SYNs of a client without tokens until it has one
 * again. Only the daemon spends tokens and adds clients to lb_refused, and only for connections
 * whose handshake is complete. So a forged SYN can do neither. userspace/rule/limits/rate_limit.c
 * has the buckets.
 */
#ifndef LB_BPF_ADMISSION_RATE_H
#define LB_BPF_ADMISSION_RATE_H

#include <lb/admit.h>
#include <lb/atomics.h>

#include "lib/hook.h"

/* Clients without a token, and until when their SYNs are refused. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH); /* the daemon removes clients that have a token again */
	__uint(max_entries, LB_ADMIT_REFUSED_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_admit_client);
	__type(value, struct lb_admit_refusal);
} lb_refused SEC(".maps");

#define TICK_MAX_NS 10000000ull /* longest tick of the coarse clock: CONFIG_HZ=100 */

/* Returns the entry of the client in lb_refused. NULL: it has none. */
static __always_inline struct lb_admit_refusal *rate_limit_find(const __be32 addr[4], __u32 rule,
								__u32 ipv6_prefix)
{
	struct lb_admit_client key = {.rule = rule};

	lb_ip_client(addr, ipv6_prefix, key.addr);
	return bpf_map_lookup_elem(&lb_refused, &key);
}

/* Whether it is earlier than <until> (CLOCK_MONOTONIC, ns). */
static __always_inline bool rate_limit_is_before(__u64 until)
{
	/* <until> is exact, so the exact clock decides. The coarse clock is late by one tick at
	 * most, and is enough when <until> is further away than that. */
	return until &&
	       (until > bpf_ktime_get_coarse_ns() + TICK_MAX_NS || until > bpf_ktime_get_ns());
}

/* Counts a refused SYN. Returns how many were refused before it. */
static __always_inline __u32 rate_limit_count(__u32 *refused)
{
	__u32 before = *(volatile __u32 *)refused;

	if (before < LB_ADMIT_COUNTED_MAX)
		__sync_fetch_and_add(refused, 1);
	return before;
}

/*
 * Decides whether a SYN of the client <addr> (IPv4 is mapped) is within the rates of <rule>, whose
 * entry in lb_admit_rules is <limit>. Returns LB_ADMIT_PASSED, or which rate is exceeded; *before
 * is then the number of SYNs that were refused since the daemon's last refusal.
 *
 * This needs no packet, so every program that takes connections can ask. A SYN that passes is
 * not charged to the client: whoever completes its handshake takes the token.
 */
static __always_inline enum lb_admit_verdict
rate_limit_check(const __be32 addr[4], __u32 rule, struct lb_admit_rule *limit, __u32 *before)
{
	struct lb_admit_refusal *client;

	if (!limit->rate_limit)
		return LB_ADMIT_PASSED;
	client = rate_limit_find(addr, rule, limit->ipv6_prefix);
	if (client && rate_limit_is_before(client->until_ns)) {
		*before = rate_limit_count(&client->refused);
		return LB_ADMIT_RATE_LIMITED;
	}
	if (!rate_limit_is_before(limit->refused_until_ns))
		return LB_ADMIT_PASSED;
	*before = rate_limit_count(&limit->refused);
	return LB_ADMIT_RULE_RATE_LIMITED;
}

#endif
