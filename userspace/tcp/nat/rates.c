/* SPDX-License-Identifier: MIT */
/* See rates.h. */
#include "tcp/nat/rates.h"

#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "rule/limits/client_key.h"

/* --- between the tables ----------------------------------------------------------------------- */

struct question {
	struct lb_nat *nat;
	struct lb_nat_ask ask;
	int err;
};

/* Asks the kernel about a client whose bucket in the daemon is *full_ns. */
static void nat_rate_ask(void *arg, uint64_t *full_ns)
{
	struct question *q = arg;

	q->ask.full_ns = *full_ns;
	q->err = lb_nat_ask(q->nat, &q->ask);
	if (!q->err)
		*full_ns = q->ask.full_ns;
}

static bool nat_rate_is_of_all(const struct lb_rate_limit_record *r)
{
	static const uint8_t all[sizeof(r->key)];

	return !memcmp(r->key, all, sizeof(all));
}

/* Moves a bucket of <limit> into the kernel. False: there is no room for it. */
static bool nat_rate_put(struct lb_nat *nat, uint32_t rule, struct lb_rate_limit *limit,
			 const struct lb_rate_limit_record *r, uint64_t now_ns)
{
	struct question q = {nat, {.what = LB_NAT_SPENT, .rule = rule, .full_ns = r->full_ns}};

	if (nat_rate_is_of_all(r)) {
		q.ask.all = 1;
		return !lb_nat_ask(nat, &q.ask);
	}
	memcpy(q.ask.addr, r->key, sizeof(q.ask.addr));
	lb_rate_limit_lend(limit, r->key, now_ns, nat_rate_ask, &q);
	return !q.err && !q.ask.full_ns;
}

/* Tells the programs that the daemon has a bucket of the rule that is not full before <ns>. */
static void nat_rate_note_spilled(struct lb_nat_rule *r, uint64_t ns)
{
	__u64 old = __atomic_load_n(&r->spilled_ns, __ATOMIC_RELAXED);

	while (old < ns && !__atomic_compare_exchange_n(&r->spilled_ns, &old, ns, false,
							__ATOMIC_SEQ_CST, __ATOMIC_RELAXED))
		continue;
}

/* Moves the buckets of <limit> into the kernel, until its table is full. */
static void nat_rate_put_all(struct lb_nat *nat, uint32_t rule, struct lb_rate_limit *limit,
			     uint64_t now_ns)
{
	LB_AUTO_FREE struct lb_rate_limit_record *all = NULL;
	struct lb_nat_rule *r = lb_nat_rule(nat, rule);
	bool has_room = true;
	size_t count = 0;

	/* Without memory they all stay where they are. */
	if (lb_rate_limit_save(limit, now_ns, &all, &count))
		nat_rate_note_spilled(r, now_ns + r->client_rate.burst_ns);
	for (size_t i = 0; i < count; i++) {
		if (has_room || nat_rate_is_of_all(&all[i]))
			has_room = nat_rate_put(nat, rule, limit, &all[i], now_ns);
		if (!has_room)
			nat_rate_note_spilled(r, all[i].full_ns);
	}
}

/* Clients and the rule lack as many tokens as before, however long one takes now. */
static void nat_rate_convert(struct lb_nat *nat, uint32_t rule, const struct lb_rate *client,
			     const struct lb_rate *all, uint64_t now_ns)
{
	struct lb_nat_ask ask = {.what = LB_NAT_CONVERT, .rule = rule, .ns = client->token_ns};
	struct lb_nat_rule *r = lb_nat_rule(nat, rule);
	uint64_t full_ns = r->full_ns;

	if (client->token_ns && client->token_ns != r->client_rate.token_ns)
		(void)lb_nat_ask(nat, &ask);
	if (!all->token_ns || full_ns <= now_ns)
		return;
	full_ns = (full_ns - now_ns + all->token_ns - 1) / all->token_ns * r->rule_rate.token_ns;
	r->full_ns = now_ns + (full_ns < r->rule_rate.burst_ns ? full_ns : r->rule_rate.burst_ns);
}

void lb_nat_rate_enter(struct lb_nat *nat, uint32_t rule, struct lb_rate_limit *limit,
		       uint32_t ipv6_prefix, uint64_t now_ns)
{
	struct lb_nat_rule *r = lb_nat_rule(nat, rule);
	struct lb_rate client = r->client_rate, together = r->rule_rate;

	/* What an earlier daemon has left may be the rates of another rule. */
	if (!(r->flags & LB_NAT_RULE_RATES)) {
		client = together = (struct lb_rate){};
		r->spilled_ns = 0;
	}
	lb_rate_limit_rates(limit, &r->client_rate, &r->rule_rate);
	r->ipv6_prefix = ipv6_prefix;
	nat_rate_convert(nat, rule, &client, &together, now_ns);
	nat_rate_put_all(nat, rule, limit, now_ns);
	__atomic_fetch_or(&r->flags, LB_NAT_RULE_RATES, __ATOMIC_SEQ_CST);
}

void lb_nat_rate_release(struct lb_nat *nat, uint32_t rule)
{
	__atomic_fetch_and(&lb_nat_rule(nat, rule)->flags, (uint8_t)~LB_NAT_RULE_RATES,
			   __ATOMIC_SEQ_CST);
}

struct copy {
	const struct lb_nat_rate_target *targets;
	size_t count;
	uint64_t now_ns;
};

static int nat_rate_compare(const void *one, const void *other)
{
	const struct lb_nat_rate_target *a = one, *b = other;

	return (a->rule_hash > b->rule_hash) - (a->rule_hash < b->rule_hash);
}

static void nat_rate_copy_client(void *arg, const struct lb_nat_client_key *key, uint64_t full_ns)
{
	const struct copy *c = arg;
	const struct lb_nat_rate_target wanted = {.rule_hash = key->rule_hash};
	const struct lb_nat_rate_target *to =
		bsearch(&wanted, c->targets, c->count, sizeof(wanted), nat_rate_compare);
	struct lb_rate_limit_record record = {.full_ns = full_ns};

	if (!to || full_ns <= c->now_ns)
		return;
	memcpy(record.key, key->addr, sizeof(record.key));
	lb_rate_limit_restore(to->limit, &record, c->now_ns);
}

void lb_nat_rate_copy(struct lb_nat *nat, struct lb_nat_rate_target *targets, size_t count,
		      uint64_t now_ns)
{
	struct copy copy = {targets, count, now_ns};

	if (!count)
		return;
	for (size_t i = 0; i < count; i++) {
		const struct lb_nat_rule *r = lb_nat_rule(nat, targets[i].rule);
		const struct lb_rate_limit_record all = {.full_ns = r->full_ns};

		targets[i].rule_hash = r->name_hash;
		lb_rate_limit_restore(targets[i].limit, &all, now_ns);
	}
	qsort(targets, count, sizeof(*targets), nat_rate_compare);
	lb_nat_each_client(nat, nat_rate_copy_client, &copy);
}

/* --- connections ------------------------------------------------------------------------------ */

enum lb_rate_limit_verdict lb_nat_rate_take(struct lb_nat *nat, uint32_t rule,
					    struct lb_rate_limit *limit,
					    const struct lb_addr *client, uint64_t now_ns,
					    uint64_t *until_ns)
{
	static const enum lb_rate_limit_verdict verdicts[] = {
		[LB_NAT_TOKEN_TAKEN] = LB_RATE_LIMIT_TAKEN,
		[LB_NAT_TOKEN_CLIENT] = LB_RATE_LIMIT_CLIENT,
		[LB_NAT_TOKEN_RULE] = LB_RATE_LIMIT_RULE,
	};
	struct question q = {nat, {.what = LB_NAT_TRY, .rule = rule}};
	uint8_t *key = (uint8_t *)q.ask.addr;

	lb_client_key(client, lb_nat_rule(nat, rule)->ipv6_prefix, key);
	lb_rate_limit_lend(limit, key, now_ns, nat_rate_ask, &q);
	if (!q.err && q.ask.unnamed) {
		if (q.ask.unnamed & 1u << LB_NAT_TOKEN_CLIENT)
			lb_rate_limit_name(limit, key, now_ns);
		if (q.ask.unnamed & 1u << LB_NAT_TOKEN_RULE)
			lb_rate_limit_name(limit, NULL, now_ns);
		q.ask.what = LB_NAT_TAKE;
		lb_rate_limit_lend(limit, key, now_ns, nat_rate_ask, &q);
	}
	*until_ns = q.ask.ns;
	/* A connection that cannot be counted must never be allowed. */
	return q.err ? LB_RATE_LIMIT_CLIENT : verdicts[q.ask.answer];
}

struct lb_rate_limit_buckets lb_nat_rate_read(struct lb_nat *nat, uint32_t rule,
					      const struct lb_addr *client)
{
	const struct lb_nat_rule *r = lb_nat_rule(nat, rule);
	struct lb_nat_client_key key = {.rule_hash = r->name_hash};

	lb_client_key(client, r->ipv6_prefix, (uint8_t *)key.addr);
	return (struct lb_rate_limit_buckets){lb_nat_client_full_ns(nat, &key),
					      __atomic_load_n(&r->full_ns, __ATOMIC_RELAXED)};
}

uint32_t lb_nat_rate_clients(struct lb_nat *nat, uint32_t rule)
{
	struct lb_nat_ask ask = {.what = LB_NAT_COUNT, .rule = rule};

	return lb_nat_ask(nat, &ask) ? 0 : ask.answer;
}
