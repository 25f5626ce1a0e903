/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The token buckets of `rate_limit` for rules on the path `nat`: see include/lb/nat_rate.h. */
#ifndef LB_BPF_NAT_RATE_H
#define LB_BPF_NAT_RATE_H

#include <lb/nat.h>

#include "lib/hook.h"

/* The token bucket of each client of a rule. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, LB_NAT_BUCKETS_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_nat_client_key);
	__type(value, struct lb_nat_client);
} lb_nat_buckets SEC(".maps");

/* Each failure means that another CPU has taken a token in between. */
#define NAT_TAKES 32

static __always_inline void nat_client_key_of(const struct lb_nat_rule *rule, const __be32 addr[4],
					      struct lb_nat_client_key *key)
{
	key->rule_hash = rule->name_hash;
	lb_ip_client(addr, rule->ipv6_prefix, key->addr);
}

/* Makes the client's entry, unless another CPU just has. NULL: there is no room. */
static __always_inline struct lb_nat_client *nat_add_client(const struct lb_nat_client_key *key,
							    __u64 full_ns)
{
	const struct lb_nat_client fresh = {.full_ns = full_ns};

	bpf_map_update_elem(&lb_nat_buckets, key, &fresh, BPF_NOEXIST);
	return bpf_map_lookup_elem(&lb_nat_buckets, key);
}

/* Returns the client's entry. A new one gets <full_ns>. NULL: there is no room. */
static __always_inline struct lb_nat_client *nat_client_of(const struct lb_nat_client_key *key,
							   __u64 full_ns)
{
	return bpf_map_lookup_elem(&lb_nat_buckets, key) ?: nat_add_client(key, full_ns);
}

/* Whether the bucket has a token beside those for which <others> are on their way. */
static __always_inline bool nat_has_tokens(const struct lb_rate *r, __u64 full_ns, __u32 others,
					   __u64 now)
{
	return lb_rate_taken(r, full_ns, now) + others * r->token_ns <= now + r->burst_ns;
}

/*
 * Takes a token from the bucket <full_ns>. Returns 0, or the time of the next token. After a change
 * of the rate a bucket may lack more tokens than it can hold: then it is empty. Not static: the
 * verifier checks it once.
 */
__noinline __u64 nat_take(const struct lb_rate *r, __u64 *full_ns, __u64 now)
{
	if (!r || !full_ns)
		return now;
	for (int i = 0; i < NAT_TAKES && r->token_ns; i++) {
		__u64 old = *(volatile __u64 *)full_ns, next = lb_rate_next_ns(r, old, now);

		if (old > now + r->burst_ns) {
			__sync_val_compare_and_swap(full_ns, old, now + r->burst_ns);
			continue;
		}
		if (next != now)
			return next;
		if (__sync_val_compare_and_swap(full_ns, old, lb_rate_taken(r, old, now)) == old)
			return 0;
	}
	return r->token_ns ? now + r->token_ns : 0;
}

/* Takes a token of the client and one of the rule, or none. *until: when the next one comes. */
static __always_inline enum lb_nat_token nat_take_from(struct lb_nat_rule *rule, __u64 *full_ns,
						       __u64 now, __u64 *until)
{
	*until = nat_take(&rule->client_rate, full_ns, now);
	if (*until)
		return LB_NAT_TOKEN_CLIENT;
	*until = nat_take(&rule->rule_rate, &rule->full_ns, now);
	if (!*until)
		return LB_NAT_TOKEN_TAKEN;
	__sync_fetch_and_add(full_ns, -rule->client_rate.token_ns);
	return LB_NAT_TOKEN_RULE;
}

/* The entry of a client whose SYN has come, which may be new. NULL: the daemon has to decide. */
static __always_inline const struct lb_nat_client *
nat_client_to_come(const struct lb_nat_rule *rule, const struct lb_nat_client_key *key, __u64 now)
{
	const struct lb_nat_client *c = bpf_map_lookup_elem(&lb_nat_buckets, key);

	return c || rule->spilled_ns > now ? c : nat_add_client(key, 0);
}

/* The client's handshakes that will need a token. */
static __always_inline __u32 nat_others(const struct lb_nat_client *c)
{
	__s32 half = c->half;

	return half > 0 ? half : 0;
}

/*
 * Whether the client can have a token here when it completes the handshake. Takes none, but makes
 * the client's entry.
 */
static __always_inline bool nat_may_take(const struct lb_nat_rule *rule,
					 const struct lb_nat_client_key *key, __u64 now)
{
	const struct lb_nat_client *c;

	if (!nat_has_tokens(&rule->rule_rate, rule->full_ns, 0, now))
		return false;
	c = nat_client_to_come(rule, key, now);
	return c && nat_has_tokens(&rule->client_rate, c->full_ns, nat_others(c), now);
}

/*
 * Counts connections whose handshake is not complete. An earlier version may have begun one, so the
 * number can be too low.
 */
static __always_inline void nat_add_half(const struct lb_nat_client_key *key, __s32 count)
{
	struct lb_nat_client *c = nat_client_of(key, 0);

	if (c)
		__sync_fetch_and_add(&c->half, count);
}

#endif
