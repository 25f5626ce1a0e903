/* SPDX-License-Identifier: MIT */
/*
 * Writes the quotas of lb/quota.h, from which the kernel's programs may take tokens at any moment.
 * New terms must never create a token.
 */
#include <string.h>

#include "cluster/share_state.h"

/* Terms are written anew after this time, so that the tokens minted since then cannot overflow. */
#define RENEW_US 1000000u

struct lb_quota *share_quota(const struct lb_share *s, const struct key *k)
{
	return &s->home.quotas[k - s->keys];
}

static const struct lb_quota_terms *share_terms(const struct lb_quota *q)
{
	return &q->terms[q->version & 1];
}

int64_t share_tokens(const struct lb_share *s, const struct key *k, uint64_t now_us,
		     struct lb_quota_now *ret)
{
	struct lb_quota *q = share_quota(s, k);

	lb_quota_at(share_terms(q), now_us, ret);
	return lb_quota_trim(q, ret, ret->flow.burst);
}

/* A share has its part of the burst, and at least one token. */
static struct lb_quota_flow share_flow(const struct key *k, uint64_t share)
{
	unsigned __int128 all = (unsigned __int128)k->limit.burst * TOKEN * share;
	unsigned __int128 whole = (unsigned __int128)k->limit.most * 1000;

	return (struct lb_quota_flow){share,
				      share_larger(whole ? (uint64_t)(all / whole) : 0, TOKEN)};
}

void share_set_terms(struct lb_share *s, const struct key *k, uint64_t alone, bool lent,
		     uint64_t now_us)
{
	struct lb_quota *q = share_quota(s, k);
	const struct lb_quota_terms *old = share_terms(q);
	uint64_t since_us = share_larger(now_us, old->since_us);
	struct lb_quota_terms terms = {
		.since_us = old->since_us,
		.minted = old->minted,
		.until_us = share_larger(k->share_us, since_us),
		.loans = share_flow(k, k->share),
		.alone = share_flow(k, alone),
		.limit = k->limit.burst ? lb_quota_limit(k->limit.most, k->limit.burst) : 0,
		.lent = lent,
	};
	struct lb_quota_now now;

	if (!memcmp(&terms, old, sizeof(terms)) && since_us - old->since_us < RENEW_US)
		return;
	/* This discards what the old burst could not hold. */
	(void)share_tokens(s, k, since_us, &now);
	terms.since_us = since_us;
	terms.minted = now.minted;
	q->terms[~q->version & 1] = terms;
	__atomic_fetch_add(&q->version, 1, __ATOMIC_SEQ_CST);
}

void share_fill(struct lb_share *s, const struct key *k, uint64_t lacks, uint64_t now_us)
{
	struct lb_quota *q = share_quota(s, k);
	struct lb_quota_now now;

	(void)share_tokens(s, k, now_us, &now);
	__atomic_store_n(&q->spent,
			 now.minted - now.flow.burst + share_smaller(lacks, now.flow.burst),
			 __ATOMIC_SEQ_CST);
	/* A seed that has come since the new terms is lost. */
	__atomic_store_n(&q->seeded, 0, __ATOMIC_SEQ_CST);
}

void share_collect(struct lb_share *s, struct key *k)
{
	k->asked += __atomic_exchange_n(&share_quota(s, k)->asked, 0, __ATOMIC_RELAXED);
}

void share_set_slots(const struct lb_share *s, const struct key *k, uint32_t slots)
{
	__atomic_store_n(&share_quota(s, k)->slots, slots, __ATOMIC_SEQ_CST);
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
}

void share_set_slots_until(struct lb_share *s, uint64_t until_us)
{
	__atomic_store_n(&s->home.node->slots_until_us, until_us, __ATOMIC_SEQ_CST);
}

void share_set_sizes(struct lb_share *s)
{
	__atomic_store_n(&s->home.node->nodes, lb_share_size(s), __ATOMIC_SEQ_CST);
	__atomic_store_n(&s->home.node->keys, s->keys_count, __ATOMIC_SEQ_CST);
}

void share_list(struct lb_share *s, const struct key *k)
{
	share_set_sizes(s);
	if (s->home.add)
		s->home.add(s->home.arg, k->key, (uint32_t)(k - s->keys));
}

void share_unlist(struct lb_share *s, const struct key *k)
{
	if (s->home.remove)
		s->home.remove(s->home.arg, k->key);
	*share_quota(s, k) = (struct lb_quota){};
}

void lb_share_move(struct lb_share *s, const struct lb_share_home *to)
{
	const struct lb_share_home from = s->home;

	s->home = to ? *to : (struct lb_share_home){.node = &s->own_node, .quotas = s->own_quotas};
	if (s->home.quotas == from.quotas)
		return;
	*s->home.node = *from.node;
	memcpy(s->home.quotas, from.quotas, s->keys_count * sizeof(*from.quotas));
	for (uint32_t i = 0; i < s->keys_count; i++)
		share_list(s, &s->keys[i]);
}
