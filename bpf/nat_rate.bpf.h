/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The token buckets of `rate_limit` for rules on the path `nat`: see include/lb/nat_rate.h.
 * They work as in userspace/limits/rate_limit.c.
 */
#ifndef LB_BPF_NAT_RATE_H
#define LB_BPF_NAT_RATE_H

#include <lb/nat.h>

#include "prefix.bpf.h"

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, LB_NAT_CLIENTS_MAX);
	__type(key, struct lb_nat_client_key);
	__type(value, struct lb_nat_client);
} lb_nat_clients SEC(".maps");

/* Each failure means that another CPU has taken a token in between. */
#define NAT_TAKES 32

static __always_inline __u64 nat_later(__u64 a, __u64 b)
{
	return a > b ? a : b;
}

static __always_inline void nat_client_key_of(const struct lb_nat_rule *rule, const __be32 addr[4],
					      struct lb_nat_client_key *key)
{
	key->rule_hash = rule->name_hash;
	prefix_cut(addr, rule->ipv6_prefix, key->addr);
}

/* Returns the client's entry, which is made if there is none. */
static __always_inline struct lb_nat_client *nat_client_of(const struct lb_nat_client_key *key)
{
	const struct lb_nat_client full = {};
	struct lb_nat_client *c = bpf_map_lookup_elem(&lb_nat_clients, key);

	if (c)
		return c;
	bpf_map_update_elem(&lb_nat_clients, key, &full, BPF_NOEXIST);
	return bpf_map_lookup_elem(&lb_nat_clients, key);
}

/* Whether the bucket has a token beside those for which <others> are on their way. */
static __always_inline bool nat_has_tokens(const struct lb_nat_rate *r, __u64 full_ns, __u32 others,
					   __u64 now)
{
	return nat_later(full_ns, now) + (others + 1) * r->token_ns <= now + r->burst_ns;
}

/*
 * Takes a token from the bucket <full_ns>. Returns 0, or the time of the next token. After a change
 * of the rate a bucket may lack more tokens than it can hold: then it is empty.
 */
static __always_inline __u64 nat_take(const struct lb_nat_rate *r, __u64 *full_ns, __u64 now)
{
	for (int i = 0; i < NAT_TAKES && r->token_ns; i++) {
		__u64 old = *(volatile __u64 *)full_ns, full = nat_later(old, now) + r->token_ns;

		if (old > now + r->burst_ns) {
			__sync_val_compare_and_swap(full_ns, old, now + r->burst_ns);
			continue;
		}
		if (full > now + r->burst_ns)
			return full - r->burst_ns;
		if (__sync_val_compare_and_swap(full_ns, old, full) == old)
			return 0;
	}
	return r->token_ns ? now + r->token_ns : 0;
}

/* Takes a token of the client and one of the rule, or none. *until: when the next one comes. */
static __always_inline enum lb_nat_token nat_take_both(struct lb_nat_rule *rule,
						       const struct lb_nat_client_key *key,
						       __u64 now, __u64 *until)
{
	struct lb_nat_client *c = nat_client_of(key);

	*until = c ? nat_take(&rule->client_rate, &c->full_ns, now) : now;
	if (!c || *until)
		return LB_NAT_TOKEN_CLIENT;
	*until = nat_take(&rule->rule_rate, &rule->full_ns, now);
	if (!*until)
		return LB_NAT_TOKEN_TAKEN;
	__sync_fetch_and_add(&c->full_ns, -rule->client_rate.token_ns);
	return LB_NAT_TOKEN_RULE;
}

/* Whether the client can have a token when it completes the handshake. Takes none. */
static __always_inline bool nat_may_take(const struct lb_nat_rule *rule,
					 const struct lb_nat_client_key *key, __u64 now)
{
	const struct lb_nat_client *c = bpf_map_lookup_elem(&lb_nat_clients, key);
	__s32 others = c ? c->half : 0;

	return nat_has_tokens(&rule->client_rate, c ? c->full_ns : 0, others > 0 ? others : 0,
			      now) &&
	       nat_has_tokens(&rule->rule_rate, rule->full_ns, 0, now);
}

/*
 * Counts connections whose handshake is not complete. The kernel may have forgotten the client in
 * between, so the number can be too low.
 */
static __always_inline void nat_add_half(const struct lb_nat_client_key *key, __s32 count)
{
	struct lb_nat_client *c = nat_client_of(key);

	if (c)
		__sync_fetch_and_add(&c->half, count);
}

#endif
