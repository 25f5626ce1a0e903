/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * `rate_limit` for rules with LB_NAT_RULE_SHARED_RATES. The buckets of nat/rate.h fill at this
 * node's own quota, and decide until a key has a bucket in lb/quota.h. From then on they only
 * follow it, for the daemon that comes next.
 *
 * In this file a <client> of NULL stands for all clients of the rule together.
 */
#ifndef LB_BPF_NAT_RATE_SHARED_H
#define LB_BPF_NAT_RATE_SHARED_H

#include "nat/maps.h"
#include "nat/quota.h"
#include "nat/rate.h"

/* Quota may come from another node with each tick of the cluster. */
#define NAT_SHARE_WAIT_US 100000ull

/* What the node knows of a key. */
enum nat_standing {
	NAT_UNTRACKED,
	NAT_UNNAMED, /* see NAMES in lb/quota.h */
	NAT_UNSEEDED,
	NAT_SEEDED,
};

struct nat_share {
	struct lb_quota_now now; /* unless the key is untracked */
	__u32 at;                /* index of its quota */
};

/* Which buckets have given a token. */
struct nat_receipt {
	__u32 at; /* or NAT_NO_QUOTA */
	__u32 own;
};

/* This node's own part of the rate of <client>. Its bucket holds at least one token. */
static __always_inline struct lb_rate nat_own_rate(const struct lb_nat_rule *rule,
						   const struct nat_quota_addr *client)
{
	struct lb_rate own = client ? rule->client_rate : rule->rule_rate;

	own.token_ns *= nat_nodes();
	if (own.burst_ns < own.token_ns)
		own.burst_ns = own.token_ns;
	return own;
}

/*
 * Reads the terms of the quota <at>. The atomic additions are full barriers. False: they keep
 * changing, and *ret has no token. Not static: the verifier checks it once.
 */
__noinline int nat_read_terms(__u32 at, __u64 now, struct lb_quota_now *ret)
{
	struct lb_quota *q = nat_quota_at(at);

	if (!q || !ret)
		return false;
	for (int i = 0; i < LB_QUOTA_READS; i++) {
		__u32 version = __sync_fetch_and_add(&q->version, 0);

		lb_quota_at(&q->terms[version & 1], now / 1000, ret);
		if (__sync_fetch_and_add(&q->version, 0) == version)
			return true;
	}
	*ret = (struct lb_quota_now){.minted = q->spent, .lent = 1};
	return false;
}

/* Finds the key of <client>, and fills in <ret>. */
static __always_inline enum nat_standing nat_find_share(const struct lb_nat_rule *rule,
							const struct nat_quota_addr *client,
							__u64 now, struct nat_share *ret)
{
	struct lb_quota *q;
	__u32 differs = 0;

	ret->at = nat_find_quota(rule->shared_name, LB_SHARE_RATE, client);
	q = nat_quota_at(ret->at);
	if (!q)
		return NAT_UNTRACKED;
	nat_read_terms(ret->at, now, &ret->now);
	if (!ret->now.limit)
		return NAT_UNNAMED;
	for (int i = 0; i < 4; i++)
		differs |= q->addr[i] ^ (client ? client->addr[i] : 0);
	if (differs)
		return NAT_UNTRACKED;
	if (ret->now.limit != (client ? rule->client_limit_id : rule->rule_limit_id))
		return NAT_UNNAMED;
	return *(volatile __u32 *)&q->seeded ? NAT_SEEDED : NAT_UNSEEDED;
}

/* --- a SYN ------------------------------------------------------------------------------------ */

/* As nat_has_tokens(), with the own bucket <full_ns>. Not static: the verifier checks it once. */
__noinline int nat_has_share(__u32 index, const struct nat_quota_addr *client, __u64 full_ns,
			     __u32 others, __u64 now)
{
	const struct lb_nat_rule *rule = nat_rule_of(index);
	struct nat_share share = {};
	enum nat_standing standing;
	const struct lb_quota *q;
	struct lb_rate own;

	if (!rule)
		return false;
	own = nat_own_rate(rule, client);
	if (!own.token_ns)
		return true;
	standing = nat_find_share(rule, client, now, &share);
	if (standing == NAT_UNTRACKED)
		return nat_has_tokens(&own, full_ns, others, now);
	q = nat_quota_at(share.at);
	return q && standing == NAT_SEEDED &&
	       lb_quota_tokens(&share.now, q->spent) >= (__s64)((others + 1ull) * LB_SHARE_TOKEN);
}

/* As nat_may_take(), for the rule <index>. */
static __always_inline bool nat_may_take_shares(const struct lb_nat_rule *rule, __u32 index,
						const struct lb_nat_client_key *key, __u64 now)
{
	const struct lb_nat_client *c;

	if (rule->rule_rate.token_ns && !nat_has_share(index, NULL, rule->full_ns, 0, now))
		return false;
	c = nat_client_to_come(rule, key, now);
	return c && nat_has_share(index, (const void *)key->addr, c->full_ns, nat_others(c), now);
}

/* --- a connection ----------------------------------------------------------------------------- */

/* Takes a token from <q>, and counts the demand. Returns 0, or when to ask again. */
static __always_inline __u64 nat_take_quota(struct lb_quota *q, const struct lb_quota_now *terms,
					    __u64 now)
{
	__s64 tokens = lb_quota_trim(q, terms, terms->flow.burst);

	__sync_fetch_and_add(&q->asked, 1);
	if (tokens >= (__s64)LB_SHARE_TOKEN) {
		tokens = (__s64)(terms->minted - __sync_fetch_and_add(&q->spent, LB_SHARE_TOKEN));
		if (tokens >= (__s64)LB_SHARE_TOKEN)
			return 0;
		__sync_fetch_and_add(&q->spent, -LB_SHARE_TOKEN);
	}
	return now + 1000 * lb_quota_wait_us(terms, tokens, NAT_SHARE_WAIT_US);
}

/*
 * As nat_take(), with the own bucket <full_ns>. <taken> may have tokens after a refusal, too. Not
 * static: the verifier checks it once.
 */
__noinline __u64 nat_take_share(__u32 index, const struct nat_quota_addr *client, __u64 *full_ns,
				__u64 now, struct nat_receipt *taken)
{
	const struct lb_nat_rule *rule = nat_rule_of(index);
	struct nat_share share = {};
	enum nat_standing standing;
	__u64 own_until, until;
	struct lb_quota *q;
	struct lb_rate own;

	if (!rule || !full_ns || !taken)
		return now;
	standing = nat_find_share(rule, client, now, &share);
	own = nat_own_rate(rule, client);
	own_until = nat_take(&own, full_ns, now);
	*taken = (struct nat_receipt){.at = NAT_NO_QUOTA, .own = !own_until};
	q = nat_quota_at(share.at);
	if (!q || standing == NAT_UNTRACKED)
		return own_until;
	until = nat_take_quota(q, &share.now, now);
	if (!until)
		taken->at = share.at;
	if (standing == NAT_SEEDED)
		return until;
	/* The handshake has begun before the key was tracked. Lent quota is not ours to spend. */
	return own_until ?: share.now.lent ? until : 0;
}

/* A connection that is refused costs no token. */
static __always_inline void nat_return_share(const struct lb_nat_rule *rule,
					     const struct nat_quota_addr *client, __u64 *full_ns,
					     const struct nat_receipt *taken)
{
	struct lb_quota *q = nat_quota_at(taken->at);

	if (q)
		__sync_fetch_and_add(&q->spent, -LB_SHARE_TOKEN);
	if (taken->own)
		__sync_fetch_and_add(full_ns, -nat_own_rate(rule, client).token_ns);
}

/* As nat_take_from(), for the client <key> of the rule <index>, whose rates may be shared. */
static __always_inline enum lb_nat_token nat_take_tokens(struct lb_nat_rule *rule, __u32 index,
							 const struct lb_nat_client_key *key,
							 __u64 *full_ns, __u64 now, __u64 *until)
{
	const struct nat_quota_addr *client = (const void *)key->addr;
	struct nat_receipt of_client = {.at = NAT_NO_QUOTA}, of_rule = {.at = NAT_NO_QUOTA};
	enum lb_nat_token missing = LB_NAT_TOKEN_CLIENT;

	if (!(rule->flags & LB_NAT_RULE_SHARED_RATES))
		return nat_take_from(rule, full_ns, now, until);
	*until = nat_take_share(index, client, full_ns, now, &of_client);
	if (!*until && rule->rule_rate.token_ns) {
		missing = LB_NAT_TOKEN_RULE;
		*until = nat_take_share(index, NULL, &rule->full_ns, now, &of_rule);
	}
	if (!*until)
		return LB_NAT_TOKEN_TAKEN;
	nat_return_share(rule, client, full_ns, &of_client);
	nat_return_share(rule, NULL, &rule->full_ns, &of_rule);
	return missing;
}

#endif
