/* SPDX-License-Identifier: MIT */
/*
 * A model of the daemon of a cluster's node, for tc_nat_histories.c. The client's rate and the
 * rule's are both shared. Their terms begin in the far future, so only the model mints tokens, and
 * it knows how many must have been spent.
 */
#ifndef LB_TESTS_HISTORY_SHARE_H
#define LB_TESTS_HISTORY_SHARE_H

#include "tc_nat.h"

#define SHARE_NAME  0x72756c65u
#define SHARE_LIMIT 1u
#define SHARE_NODES 2u
#define SHARE_FLAGS (LB_NAT_RULE_SHARED_RATES | LB_NAT_RULE_SHARED_SLOTS)

enum share_key { SHARE_OF_CLIENT, SHARE_OF_RULE, SHARE_KEYS };

static struct {
	struct lb_nat_client_key client;
	uint64_t spent[SHARE_KEYS]; /* as lb_quota.spent must be */
	uint32_t completed;         /* handshakes that are in <spent> */
	uint64_t begun;             /* SYNs that the programs had taken when the loan ended */
} share;

static inline struct lb_quota *share_quota(enum share_key key)
{
	return &lb_nat_quotas(nat)->all[key];
}

static inline bool share_is_on(void)
{
	return lb_nat_rule(nat, RULE)->flags & LB_NAT_RULE_SHARED_RATES;
}

/* This node's own part of a limit of connections. */
static inline uint32_t share_of(uint32_t limit)
{
	return share_is_on() ? limit / SHARE_NODES : limit;
}

static inline int64_t share_tokens(enum share_key key)
{
	const struct lb_quota *q = share_quota(key);

	return (int64_t)(q->terms[q->version & 1].minted - q->spent) / (int64_t)LB_SHARE_TOKEN;
}

static inline bool share_is_used_up(void)
{
	return share_is_on() && (!share_tokens(SHARE_OF_CLIENT) || !share_tokens(SHARE_OF_RULE));
}

static inline void share_expect_spent(uint32_t tokens)
{
	for (int key = 0; key < SHARE_KEYS && share_is_on(); key++)
		share.spent[key] += tokens * LB_SHARE_TOKEN;
}

/* --- events ----------------------------------------------------------------------------------- */

static inline void share_mint(enum share_key key, uint32_t tokens)
{
	struct lb_quota *q = share_quota(key);

	q->terms[~q->version & 1] = q->terms[q->version & 1];
	q->terms[++q->version & 1].minted += tokens * LB_SHARE_TOKEN;
}

/* Another node gets all the tokens, whatever handshakes are under way. */
static inline void share_lend(enum share_key key)
{
	uint64_t tokens = (uint64_t)share_tokens(key) * LB_SHARE_TOKEN;

	share_quota(key)->spent += tokens;
	share.spent[key] += tokens;
}

/* The daemon has accepted the client. Returns whether the answer fits the tokens. */
static inline bool share_take(void)
{
	struct lb_nat_ask ask = {.what = LB_NAT_TAKE, .rule = RULE};
	bool has = !share_is_used_up();

	memcpy(ask.addr, share.client.addr, sizeof(ask.addr));
	assert_int_equal(lb_nat_ask(nat, &ask), 0);
	share_expect_spent(has);
	return has == (ask.answer == LB_NAT_TOKEN_TAKEN);
}

/* A loan of connections ends while the daemon hangs, or the daemon runs again. */
static inline void share_set_loan(bool ended)
{
	lb_nat_quotas(nat)->node.slots_until_us = ended ? 0 : UINT64_MAX;
	share.begun = counted(LB_NAT_COUNT_BEGUN);
}

/* A reload starts or ends the sharing. Without it the client always has a token. */
static inline void share_switch(void)
{
	lb_nat_rule(nat, RULE)->flags ^= SHARE_FLAGS;
	share_set_loan(false);
}

/* --- the books -------------------------------------------------------------------------------- */

/* Whether the books are right, now that so many handshakes are <completed> in all. */
static inline bool share_is_kept(uint32_t completed)
{
	bool kept = !share_is_on() || lb_nat_quotas(nat)->node.slots_until_us ||
		    counted(LB_NAT_COUNT_BEGUN) == share.begun;

	share_expect_spent(completed - share.completed);
	share.completed = completed;
	for (int key = 0; key < SHARE_KEYS; key++)
		kept &= share_quota(key)->spent == share.spent[key] && share_tokens(key) >= 0;
	return kept;
}

/* Whether no token is set aside for a handshake of the client. */
static inline bool share_is_settled(void)
{
	struct lb_nat_client c = {};

	(void)bpf_map_lookup_elem(bpf_map__fd(nat->skel->maps.lb_nat_buckets), &share.client, &c);
	return !c.half;
}

/* --- begin and end ---------------------------------------------------------------------------- */

static inline void share_track(enum share_key key, const lb_mapped_ip addr, uint32_t tokens)
{
	struct lb_quota *q = share_quota(key);

	*q = (struct lb_quota){.seeded = 1,
			       .terms[0] = {.since_us = INT64_MAX,
					    .until_us = UINT64_MAX,
					    .loans.burst = 1000 * LB_SHARE_TOKEN,
					    .limit = SHARE_LIMIT}};
	memcpy(q->addr, addr, sizeof(q->addr));
	lb_nat_add_key(nat, lb_quota_key(SHARE_NAME, LB_SHARE_RATE, addr, 0), key);
	share_mint(key, tokens);
}

static inline void share_begin(bool ipv6, uint32_t tokens)
{
	struct lb_nat_rule *r = lb_nat_rule(nat, RULE);
	struct end from = client(ipv6, 0);
	struct lb_addr addr = addr_of(ipv6, &from);

	memset(&share, 0, sizeof(share));
	share.client.rule_hash = r->name_hash;
	lb_addr_to_bytes(&addr, (uint8_t *)share.client.addr);
	r->shared_name = SHARE_NAME;
	r->client_limit_id = r->rule_limit_id = SHARE_LIMIT;
	r->client_rate = r->rule_rate = (struct lb_rate){.token_ns = 1, .burst_ns = SECOND};
	r->ipv6_prefix = 128;
	r->flags |= LB_NAT_RULE_RATES | SHARE_FLAGS;
	lb_nat_quotas(nat)->node = (struct lb_quota_node){.nodes = SHARE_NODES, .keys = SHARE_KEYS};
	share_set_loan(false);
	share_track(SHARE_OF_CLIENT, share.client.addr, tokens);
	share_track(SHARE_OF_RULE, (lb_mapped_ip){}, tokens);
}

static inline void share_end(void)
{
	lb_nat_rule(nat, RULE)->flags &= (uint8_t) ~(LB_NAT_RULE_RATES | SHARE_FLAGS);
	empty_map(nat->skel->maps.lb_nat_buckets);
}

#endif
