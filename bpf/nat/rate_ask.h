/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* tc_nat_ask: the token buckets of the path `nat`, for the daemon (include/lb/nat_rate.h). */
#ifndef LB_BPF_NAT_RATE_ASK_H
#define LB_BPF_NAT_RATE_ASK_H

#include "nat/maps.h"
#include "nat/rate_shared.h"

struct bpf_map;

/* Least time between two searches for full buckets. */
#define NAT_WEED_NS 100000000ull

static __u64 nat_weeded_ns;

/* What a walk through lb_nat_buckets does with those of a rule whose bucket is not full. */
struct nat_walk_clients {
	__u32 rule_hash, count;
	__u64 now, old_token_ns;
	struct lb_rate rate;
	bool convert;
};

static long nat_visit_client(struct bpf_map *map, const struct lb_nat_client_key *key,
			     struct lb_nat_client *c, struct nat_walk_clients *w)
{
	__u64 old = c->full_ns, lacks;

	if (key->rule_hash != w->rule_hash || old <= w->now)
		return 0;
	w->count++;
	if (!w->convert || !w->old_token_ns)
		return 0;
	lacks = (old - w->now + w->old_token_ns - 1) / w->old_token_ns * w->rate.token_ns;
	if (lacks > w->rate.burst_ns)
		lacks = w->rate.burst_ns;
	/* If a connection has taken a token meanwhile, the client keeps the later time. */
	__sync_val_compare_and_swap(&c->full_ns, old, w->now + lacks);
	return 0;
}

/* The bucket is not full before <ns>. Not static: the verifier checks it once. */
__noinline int nat_spend(__u64 *full_ns, __u64 ns)
{
	for (int i = 0; full_ns && i < NAT_TAKES; i++) {
		__u64 old = *(volatile __u64 *)full_ns;

		if (old >= ns || __sync_val_compare_and_swap(full_ns, old, ns) == old)
			break;
	}
	return 0;
}

/* A token that another CPU takes between this test and the deletion is not counted. */
static long nat_weed_client(struct bpf_map *map, const struct lb_nat_client_key *key,
			    const struct lb_nat_client *c, const __u64 *now)
{
	if (c->full_ns <= *now && c->half <= 0)
		bpf_map_delete_elem(map, key);
	return 0;
}

/* As nat_client_of(), but full buckets make room. */
static __always_inline struct lb_nat_client *nat_make_client(const struct lb_nat_client_key *key,
							     __u64 full_ns, __u64 now)
{
	struct lb_nat_client *c = nat_client_of(key, full_ns);

	if (c || now < nat_weeded_ns + NAT_WEED_NS)
		return c;
	nat_weeded_ns = now;
	bpf_for_each_map_elem(&lb_nat_buckets, nat_weed_client, &now, 0);
	return nat_client_of(key, full_ns);
}

/* The tokens in a bucket of nat/rate.h, in the unit of lb/quota.h. */
static __always_inline __u64 nat_tokens_in(const struct lb_rate *r, __u64 full_ns, __u64 now)
{
	__u64 lacks_ns = full_ns > now ? full_ns - now : 0;
	__u64 has_ns = lacks_ns < r->burst_ns ? r->burst_ns - lacks_ns : 0;

	return has_ns / r->token_ns * LB_SHARE_TOKEN +
	       has_ns % r->token_ns * 1000 / r->token_ns * (LB_SHARE_TOKEN / 1000);
}

/*
 * Seeds the quota of <client> from the own bucket <full_ns>, if that is due: see NAMES in
 * lb/quota.h. Returns whether the daemon is to name the key: another node has told of it, or the
 * own quota is used up. Not static: the verifier checks it once.
 */
__noinline int nat_seed_share(__u32 index, const struct nat_quota_addr *client,
			      const __u64 *full_ns, __u64 now)
{
	const struct lb_nat_rule *rule = nat_rule_of(index);
	struct nat_share share = {};
	enum nat_standing standing;
	struct lb_quota *q;
	struct lb_rate own;

	if (!rule || !full_ns)
		return false;
	own = nat_own_rate(rule, client);
	if (!own.token_ns)
		return false;
	standing = nat_find_share(rule, client, now, &share);
	if (standing == NAT_UNTRACKED)
		return !nat_has_tokens(&own, *full_ns, 0, now);
	q = nat_quota_at(share.at);
	/* Another CPU that takes a token meanwhile makes the trim fail. */
	for (int i = 0; q && standing == NAT_UNSEEDED && i < LB_QUOTA_READS; i++) {
		__u64 most = nat_tokens_in(&own, *(volatile __u64 *)full_ns, now);

		(void)lb_quota_trim(q, &share.now, most);
		if ((__s64)(share.now.minted - *(volatile __u64 *)&q->spent) > (__s64)most)
			continue;
		*(volatile __u32 *)&q->seeded = 1;
		break;
	}
	return standing == NAT_UNNAMED;
}

/* LB_NAT_TAKE and LB_NAT_TRY, with the client's bucket <full_ns>. */
static __always_inline void nat_ask_take(struct lb_nat_ask *ask, struct lb_nat_rule *rule,
					 const struct lb_nat_client_key *key, __u64 *full_ns,
					 __u64 now)
{
	__u32 index = ask->rule, unnamed = 0;
	__u64 until = 0;

	if (rule->flags & LB_NAT_RULE_SHARED_RATES) {
		if (nat_seed_share(index, (const void *)key->addr, full_ns, now))
			unnamed |= 1 << LB_NAT_TOKEN_CLIENT;
		if (nat_seed_share(index, NULL, &rule->full_ns, now))
			unnamed |= 1 << LB_NAT_TOKEN_RULE;
	}
	ask->unnamed = unnamed;
	if (!unnamed || ask->what == LB_NAT_TAKE)
		ask->answer = nat_take_tokens(rule, index, key, full_ns, now, &until);
	ask->ns = until;
}

/* LB_NAT_TAKE, LB_NAT_TRY and LB_NAT_SPENT for a client: see SPILLING in lb/nat_rate.h. */
static __always_inline void nat_ask_for_client(struct lb_nat_ask *ask, struct lb_nat_rule *rule,
					       __u64 now)
{
	__u64 full_ns = ask->full_ns;
	struct lb_nat_client_key key;
	struct lb_nat_client *c;

	nat_client_key_of(rule, ask->addr, &key);
	c = nat_make_client(&key, full_ns, now);
	if (c) {
		nat_spend(&c->full_ns, full_ns);
		full_ns = 0;
	}
	if (ask->what != LB_NAT_SPENT && c)
		nat_ask_take(ask, rule, &key, &c->full_ns, now);
	else if (ask->what != LB_NAT_SPENT)
		nat_ask_take(ask, rule, &key, &full_ns, now);
	nat_spend(&rule->spilled_ns, full_ns);
	ask->full_ns = full_ns;
}

/* See enum lb_nat_ask_for. */
SEC("syscall")
int tc_nat_ask(struct lb_nat_ask *ask)
{
	__u32 index = ask->rule;
	struct lb_nat_rule *rule = nat_rule_of(index);
	struct nat_walk_clients walk = {.now = bpf_ktime_get_ns()};

	if (!rule)
		return -1;
	if (ask->what == LB_NAT_COUNT || ask->what == LB_NAT_CONVERT) {
		walk.convert = ask->what == LB_NAT_CONVERT;
		walk.old_token_ns = ask->ns;
		walk.rule_hash = rule->name_hash;
		walk.rate = rule->client_rate;
		bpf_for_each_map_elem(&lb_nat_buckets, nat_visit_client, &walk, 0);
		ask->answer = walk.count;
	} else if (ask->all) {
		nat_spend(&rule->full_ns, ask->full_ns);
	} else {
		nat_ask_for_client(ask, rule, walk.now);
	}
	return 0;
}

#endif
