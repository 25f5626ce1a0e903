/* SPDX-License-Identifier: MIT */
/*
 * The shared limits of this node: keys, nodes, buckets, connections and loans. See share.h.
 *
 * This file must never offer quota that another node may still spend, and never take back a loan
 * before the borrower has heard of it or the loan is over for certain. It must never admit a
 * connection because of quota that older connections keep from a former loan, never report fewer
 * kept connections than there are, and never remove a key with open loans.
 */
#include "cluster/share.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "cluster/share_state.h"

/* If this many connections were expected in a tick and none came, the clients have gone. */
#define GONE  8u
#define WHOLE 1000u
/* How long the demand of a refused client counts, because the client may try again. */
#define LACK_US 3000000u
/* Number of keys that are examined to free one for another key. */
#define LOOKS     8u
#define PAIRS_MIN 8u

static uint64_t share_less(uint64_t a, uint64_t b)
{
	return a > b ? a - b : 0;
}

/* --- parts of a limit ------------------------------------------------------------------------- */

uint32_t lb_share_keys(const struct lb_share *s)
{
	return s->keys_count;
}

uint32_t lb_share_size(const struct lb_share *s)
{
	return s->known > s->params.size_min ? s->known : s->params.size_min;
}

/* A loan survives the loss of two messages in a row. */
uint64_t share_loan_us(const struct lb_share *s)
{
	uint64_t rounds = (s->known + LB_SHARE_FANOUT - 1) / LB_SHARE_FANOUT;
	uint64_t ms = 4 * rounds * LB_SHARE_TICK_MS;

	return 1000 * (ms > LB_SHARE_LOAN_MS ? ms : LB_SHARE_LOAN_MS);
}

uint64_t share_away(const struct key *k, uint32_t node)
{
	const struct pair *p = &k->pairs[node];

	return p->feared > p->claimed ? p->feared : p->claimed;
}

uint64_t share_barred(const struct key *k, uint32_t node)
{
	return share_away(k, node) + k->pairs[node].excess;
}

uint64_t lb_share_safe(const struct lb_share *s, const struct lb_share_limit *limit)
{
	return limit->most * 1000ull / lb_share_size(s);
}

/* The rank of node <id> for <k>. All nodes compute the same order. */
static uint32_t share_rank(const struct lb_share *s, const struct key *k, uint64_t id)
{
	uint64_t own = lb_hash_mix(k->key ^ id);
	uint32_t before = lb_hash_mix(k->key ^ s->params.self) < own;

	for (uint32_t i = 0; i < s->nodes_count; i++)
		before += s->nodes[i].id && lb_hash_mix(k->key ^ s->nodes[i].id) < own;
	return before;
}

static uint64_t share_held_safe(const struct lb_share *s, const struct key *k, uint64_t id)
{
	uint32_t size = lb_share_size(s), over = k->limit.most % size;
	/* Nodes that have not joined yet have no known rank. */
	bool ranked = over && size == s->known && !s->leaving;

	return WHOLE * ((uint64_t)k->limit.most / size + (ranked && share_rank(s, k, id) < over));
}

static uint32_t share_held_max(const struct key *k, uint64_t share)
{
	return (uint32_t)share_smaller(share / WHOLE, k->limit.most);
}

static uint64_t share_held_whole(uint64_t part)
{
	return (part + WHOLE - 1) / WHOLE * WHOLE;
}

uint64_t share_held_wish(uint64_t demand)
{
	return demand ? demand + demand / 4 / WHOLE * WHOLE + WHOLE : 0;
}

uint64_t share_safe(const struct lb_share *s, const struct key *k)
{
	return k->held ? share_held_safe(s, k, s->params.self) : lb_share_safe(s, &k->limit);
}

uint64_t share_need(const struct lb_share *s, const struct key *k)
{
	if (k->held)
		return k->demand;
	/* Keep a small reserve, so that the next client finds a token. */
	return k->demand + k->demand / 10 + share_safe(s, k) / 100;
}

/* --- buckets ---------------------------------------------------------------------------------- */

void share_refill(struct lb_share *s, struct key *k, uint64_t now_us)
{
	uint64_t safe = share_safe(s, k), away = 0, borrowed = 0;

	k->share_us = UINT64_MAX;
	for (uint32_t i = 0; i < s->nodes_count; i++) {
		struct pair *p = &k->pairs[i];

		if (p->feared && now_us >= p->feared_us && !k->held)
			p->feared = p->lent = 0;
		away += share_barred(k, i);
		if (!p->borrowed || now_us >= p->borrowed_us)
			continue;
		borrowed += p->borrowed;
		k->share_us = share_smaller(k->share_us, p->borrowed_us);
	}
	k->share = share_less(safe, away) + borrowed;
	if (!k->held)
		share_set_terms(s, k, share_less(safe, away), away, now_us);
	else if (k->share_us < s->home.node->slots_until_us)
		share_set_slots_until(s, k->share_us);
}

static void share_begin(struct lb_share *s, struct key *k, uint64_t now_us)
{
	k->since_us = now_us;
	k->young = true;
	share_refill(s, k, now_us);
	share_list(s, k);
}

void share_set_limit(struct lb_share *s, struct key *k, uint32_t most, uint64_t now_us)
{
	/* Count quota leased under the old limit as still in use. */
	k->limit.most = most;
	share_refill(s, k, now_us);
}

static void share_resize(struct lb_share *s, uint32_t known, uint64_t now_us)
{
	s->known = known;
	share_set_sizes(s);
	for (uint32_t i = 0; i < s->keys_count; i++)
		share_refill(s, &s->keys[i], now_us);
}

/* --- connections ------------------------------------------------------------------------------ */

/* What the other node currently leases to this one. */
static uint64_t share_loan(const struct pair *p, uint64_t now_us)
{
	return now_us < p->borrowed_us ? p->borrowed : 0;
}

/* Number of open connections beyond what is left of the own quota. */
static uint64_t share_borrowed_use(const struct lb_share *s, const struct key *k)
{
	uint64_t own = share_safe(s, k);

	for (uint32_t i = 0; i < s->nodes_count; i++)
		own -= share_smaller(own, share_away(k, i));
	return k->used - share_smaller(k->used, own);
}

/*
 * Assigns connections beyond the own quota to the nodes that lease theirs. Current loans come
 * first, because no more connections than that were let in. The rest uses former loans, or no
 * quota.
 */
static void share_held_cover(const struct lb_share *s, struct key *k, uint64_t now_us)
{
	uint64_t left = share_borrowed_use(s, k), lent = 0;

	for (uint32_t i = 0; i < s->nodes_count; i++)
		lent += share_loan(&k->pairs[i], now_us);
	lent = share_smaller(lent, left);
	left -= lent;
	for (uint32_t i = 0; i < s->nodes_count; i++) {
		struct pair *p = &k->pairs[i];
		uint64_t now = share_smaller(share_loan(p, now_us), lent);
		uint64_t once = share_smaller(p->kept - share_smaller(p->kept, now), left);

		lent -= now;
		left -= once;
		/* The whole loan may be in use before the next tick counts the connections. */
		p->kept = share_larger(now + once, share_loan(p, now_us));
	}
	k->excess = left;
}

static void share_held_use(const struct lb_share *s, const struct key *k, uint64_t max,
			   struct lb_share_use *use)
{
	if (!k->label.rule[0])
		return;
	share_set_slots(s, k, share_held_max(k, max));
	if (s->params.use)
		s->params.use(s->params.arg, &k->label, share_held_max(k, max), use);
}

void lb_share_announce(const struct lb_share *s)
{
	for (const struct key *k = s->keys; k < s->keys + s->keys_count; k++)
		if (k->held)
			share_held_use(s, k, k->share, &(struct lb_share_use){});
}

/*
 * Updates how many refused connections count as demand. When there is capacity again and no client
 * has been refused since the last tick, only one still counts.
 */
static void share_held_lack(struct key *k, uint32_t used, uint64_t now_us)
{
	if (k->asked) {
		k->lacked = WHOLE * (uint64_t)k->asked;
		k->short_us = now_us + LACK_US;
	} else if (WHOLE * (uint64_t)used < k->share) {
		k->lacked = share_smaller(k->lacked, WHOLE);
	}
}

static void share_held_tick(struct lb_share *s, struct key *k, uint64_t now_us)
{
	struct lb_share_use use = {};

	k->young = false;
	share_refill(s, k, now_us);
	share_held_use(s, k, k->share, &use);
	if (use.most && use.most != k->limit.most)
		share_set_limit(s, k, use.most, now_us);
	share_held_lack(k, use.used, now_us);
	k->asked = 0;
	k->used = WHOLE * (uint64_t)use.used;
	k->demand = k->used + WHOLE * (uint64_t)use.wanted;
	if (now_us < k->short_us)
		k->demand += k->lacked;
	k->demand = share_smaller(k->demand, WHOLE * (uint64_t)k->limit.most);
	share_held_cover(s, k, now_us);
}

uint64_t share_held_spare(struct lb_share *s, struct key *k, uint32_t node, uint64_t amount,
			  uint64_t now_us)
{
	uint64_t away = share_away(k, node), more = amount > away ? amount - away : 0, left;
	struct lb_share_use use = {};

	if (!more)
		return amount;
	share_refill(s, k, now_us);
	left = k->share - share_smaller(k->share, more);
	share_held_use(s, k, left, &use);
	/* Connections that were opened in the meantime use a part of <amount>. */
	if (WHOLE * (uint64_t)use.used <= left)
		return amount;
	return amount - share_smaller(more, WHOLE * (uint64_t)use.used - left);
}

uint64_t share_held_demand(const struct key *k, uint32_t node, uint64_t now_us)
{
	uint64_t demand = k->demand;

	for (uint32_t i = 0; i < node && k->held; i++)
		demand -= share_smaller(demand, share_loan(&k->pairs[i], now_us));
	return demand;
}

void share_held_heard(struct key *k, uint32_t node, uint64_t stamp_us, uint64_t kept,
		      uint64_t excess)
{
	uint64_t all = WHOLE * (uint64_t)k->limit.most;
	struct pair *p = &k->pairs[node];

	p->claimed = share_smaller(kept, all);
	p->excess = share_smaller(excess, all);
	/* The loan may end before the next tick counts the connections that use it. */
	p->kept = share_larger(p->kept, p->borrowed);
	if (stamp_us >= p->lowered_us && p->feared > p->lent)
		p->feared = p->lent;
}

void share_held_new_life(struct key *k, uint32_t node)
{
	struct pair *p = &k->pairs[node];

	if (k->held)
		p->lent = p->feared = p->claimed = p->excess = 0;
}

static bool share_held_idle(const struct lb_share *s, const struct key *k)
{
	for (uint32_t i = 0; i < s->nodes_count; i++)
		if (share_barred(k, i) || k->pairs[i].kept)
			return false;
	return !k->used && !k->excess;
}

/* --- quota leased to other nodes -------------------------------------------------------------- */

static bool share_is_short(const struct lb_share *s, const struct key *k, uint32_t i,
			   uint64_t now_us)
{
	return s->nodes[i].id && s->nodes[i].there && now_us < k->pairs[i].wanted_us;
}

static uint64_t share_safe_of(const struct lb_share *s, const struct key *k, uint32_t i)
{
	return k->held ? share_held_safe(s, k, s->nodes[i].id) : share_safe(s, k);
}

/* What node <i> lacks, as far as its recent messages say. */
static uint64_t share_shortage(const struct lb_share *s, const struct key *k, uint32_t i,
			       uint64_t now_us)
{
	uint64_t demand = k->pairs[i].demand;

	if (!share_is_short(s, k, i, now_us))
		return 0;
	return share_less(k->held ? demand : demand + demand / 10, share_safe_of(s, k, i));
}

/* What node <i> may lack soon. Connections only. */
static uint64_t share_foresight(const struct lb_share *s, const struct key *k, uint32_t i,
				uint64_t now_us)
{
	if (!k->held || !share_is_short(s, k, i, now_us))
		return 0;
	return share_less(share_held_wish(k->pairs[i].demand), share_safe_of(s, k, i)) -
	       share_shortage(s, k, i, now_us);
}

static uint64_t share_part(uint64_t of, uint64_t wanted, uint64_t all)
{
	uint64_t p = all ? (uint64_t)((unsigned __int128)of * wanted / all) : 0;

	return p < wanted ? p : wanted;
}

uint64_t share_offer(const struct lb_share *s, const struct key *k, uint32_t node, uint64_t now_us)
{
	uint64_t spare = share_less(share_safe(s, k), share_need(s, k));
	uint64_t wanted = share_shortage(s, k, node, now_us),
		 soon = share_foresight(s, k, node, now_us);
	uint64_t all = wanted, all_soon = soon, away = 0, offer;

	if (k->young || !(wanted + soon) || !spare)
		return 0;
	for (uint32_t i = 0; i < s->nodes_count; i++) {
		if (i == node)
			continue;
		all += share_shortage(s, k, i, now_us);
		all_soon += share_foresight(s, k, i, now_us);
		away += share_barred(k, i);
	}
	offer = share_part(spare, wanted, all) + share_part(share_less(spare, all), soon, all_soon);
	/* Connections are whole: round up, so that none is left unused. */
	if (k->held)
		offer = share_held_whole(offer);
	return offer < share_less(spare, away) ? offer : share_less(spare, away);
}

void share_lend(struct lb_share *s, struct key *k, uint32_t node, uint64_t amount,
		uint64_t stamp_us, uint64_t now_us)
{
	struct pair *p = &k->pairs[node];
	uint64_t loan_us = share_loan_us(s);

	if (amount < p->lent)
		p->lowered_us = stamp_us;
	p->lent = amount;
	if (amount > p->feared)
		p->feared = amount;
	if (amount)
		p->feared_us = now_us + loan_us + loan_us / 8;
	share_refill(s, k, now_us);
}

void share_heard(struct lb_share *s, uint32_t node, uint64_t stamp_us, uint64_t now_us)
{
	for (uint32_t i = 0; i < s->keys_count; i++) {
		struct key *k = &s->keys[i];
		struct pair *p = &k->pairs[node];

		if (k->held || p->feared <= p->lent || stamp_us < p->lowered_us)
			continue;
		p->feared = p->lent;
		share_refill(s, k, now_us);
	}
}

/* --- keys ------------------------------------------------------------------------------------- */

static uint32_t *share_head_of(const struct lb_share *s, uint64_t key)
{
	return &s->heads[lb_hash_mix(key) % s->params.keys_max];
}

struct key *share_find(const struct lb_share *s, uint64_t key)
{
	uint32_t at = *share_head_of(s, key);

	while (at && s->keys[at - 1].key != key)
		at = s->keys[at - 1].next;
	return at ? &s->keys[at - 1] : NULL;
}

static void share_unlink_key(struct lb_share *s, const struct key *k)
{
	uint32_t *at = share_head_of(s, k->key);

	while (&s->keys[*at - 1] != k)
		at = &s->keys[*at - 1].next;
	*at = k->next;
}

/* Whether the key can be removed: its bucket is full, and there are no open loans. */
static bool share_idle(struct lb_share *s, struct key *k, uint64_t now_us)
{
	struct lb_quota_now now;

	share_collect(s, k);
	if (k->demand || k->asked)
		return false;
	share_refill(s, k, now_us);
	for (uint32_t i = 0; i < s->nodes_count; i++) {
		const struct pair *p = &k->pairs[i];

		if (p->feared || (p->borrowed && now_us < p->borrowed_us) || now_us < p->wanted_us)
			return false;
	}
	if (k->held)
		return share_held_idle(s, k);
	return share_tokens(s, k, now_us, &now) >= (int64_t)now.flow.burst;
}

/* Returns an unused key with memory for its pairs. NULL: there is none. */
static struct key *share_new_key(struct lb_share *s, uint64_t now_us)
{
	struct key *k = &s->keys[s->keys_count];

	if (s->keys_count < s->params.keys_max) {
		k->pairs = calloc(s->pairs_capacity ? s->pairs_capacity : 1, sizeof(*k->pairs));
		if (!k->pairs)
			return NULL;
		s->keys_count++;
		return k;
	}
	for (uint32_t i = 0; i < LOOKS; i++) {
		k = &s->keys[s->next_key];
		s->next_key = s->next_key + 1 < s->params.keys_max ? s->next_key + 1 : 0;
		if (!share_idle(s, k, now_us))
			continue;
		share_unlink_key(s, k);
		share_unlist(s, k);
		memset(k->pairs, 0, s->pairs_capacity * sizeof(*k->pairs));
		return k;
	}
	return NULL;
}

struct key *share_add(struct lb_share *s, uint64_t key, bool held, uint32_t most, uint64_t now_us)
{
	struct key *k = share_new_key(s, now_us);
	uint32_t *head = share_head_of(s, key);

	if (!k)
		return NULL;
	*k = (struct key){
		.next = *head, .key = key, .held = held, .limit.most = most, .pairs = k->pairs};
	/* Until the key has a name, reports only need to tell connections from a rate. */
	k->label.kind = held ? LB_SHARE_CLIENT_CONNECTIONS : LB_SHARE_RATE;
	*head = (uint32_t)(k - s->keys) + 1;
	share_begin(s, k, now_us);
	return k;
}

/* --- nodes ------------------------------------------------------------------------------------ */

struct node *share_node(const struct lb_share *s, uint64_t id)
{
	for (uint32_t i = 0; i < s->nodes_count; i++)
		if (s->nodes[i].id == id)
			return &s->nodes[i];
	return NULL;
}

/* Makes space for <room> nodes in each key. */
static int share_grow_pairs(struct lb_share *s, uint32_t room)
{
	for (uint32_t i = 0; i < s->keys_count; i++) {
		struct pair *wider = realloc(s->keys[i].pairs, room * sizeof(*wider));

		if (!wider)
			return -ENOMEM;
		memset(wider + s->pairs_capacity, 0, (room - s->pairs_capacity) * sizeof(*wider));
		s->keys[i].pairs = wider;
	}
	s->pairs_capacity = room;
	return 0;
}

/* Returns NULL and sets *err if there is no room. */
static struct node *share_new_node(struct lb_share *s, int *err)
{
	struct node *n = share_node(s, 0);

	if (n)
		return n;
	*err = s->nodes_count == s->params.nodes_max ? -ENOSPC : 0;
	if (!*err && s->nodes_count == s->pairs_capacity)
		*err = share_grow_pairs(s, s->pairs_capacity ? 2 * s->pairs_capacity : PAIRS_MIN);
	return *err ? NULL : &s->nodes[s->nodes_count++];
}

int lb_share_join(struct lb_share *s, uint64_t id, uint64_t now_us)
{
	struct node *n = share_node(s, id);
	int err = 0;

	if (!n) {
		n = share_new_node(s, &err);
		if (!n)
			return err;
		share_resize(s, s->known + 1, now_us);
	}
	n->id = id;
	n->there = true;
	return 0;
}

void lb_share_silent(struct lb_share *s, uint64_t id)
{
	struct node *n = share_node(s, id);

	if (n)
		n->there = false;
}

void lb_share_withdraw(struct lb_share *s, uint64_t id, uint64_t now_us)
{
	struct node *n = share_node(s, id);
	uint32_t at;

	if (!n)
		return;
	at = (uint32_t)(n - s->nodes);
	for (uint32_t i = 0; i < s->keys_count; i++) {
		s->keys[i].pairs[at] = (struct pair){};
		share_refill(s, &s->keys[i], now_us);
	}
	*n = (struct node){};
	/*
	 * Nodes that have not yet heard that the node left may still spend what it has leased to
	 * them.
	 */
	s->leaving++;
	s->left_us = now_us + share_loan_us(s);
}

/* --- asking ----------------------------------------------------------------------------------- */

/* Applies the caller's limit. The first caller also sets the tokens, from its own bucket. */
static void share_apply(struct lb_share *s, struct key *k, const struct lb_share_ask *ask,
			uint64_t now_us)
{
	bool first = !k->label.rule[0];

	if (k->limit.most == ask->limit.most && k->limit.burst == ask->limit.burst && !first)
		return;
	if (first) {
		k->label = *ask->label;
		memcpy(share_quota(s, k)->addr, k->label.addr, sizeof(k->label.addr));
	}
	k->limit = ask->limit;
	share_refill(s, k, now_us);
	if (first && !k->held)
		share_fill(s, k, ask->lacks, now_us);
}

static bool share_is_same(const struct lb_share_label *a, const struct lb_share_label *b)
{
	return a->kind == b->kind && a->port == b->port &&
	       !memcmp(a->addr, b->addr, sizeof(a->addr)) && !strcmp(a->rule, b->rule);
}

uint64_t lb_share_key(const struct lb_share_label *label)
{
	return lb_quota_key(lb_hash(label->rule, strlen(label->rule)), label->kind, label->addr,
			    label->port);
}

/* NULL: the key is not tracked, or another label has the same key. */
static struct key *share_key_of(struct lb_share *s, const struct lb_share_ask *ask)
{
	struct key *k = share_find(s, ask->key);

	if (!k || k->held != (ask->label->kind != LB_SHARE_RATE))
		return NULL;
	return !k->label.rule[0] || share_is_same(&k->label, ask->label) ? k : NULL;
}

enum lb_share_verdict lb_share_look(struct lb_share *s, const struct lb_share_ask *ask,
				    uint64_t now_us, uint64_t *until_us)
{
	struct key *k = share_key_of(s, ask);
	struct lb_quota_now now;
	int64_t tokens;

	if (!k)
		return LB_SHARE_UNTRACKED;
	share_apply(s, k, ask, now_us);
	k->asked++;
	if (now_us >= k->share_us)
		share_refill(s, k, now_us);
	tokens = share_tokens(s, k, now_us, &now);
	if (tokens >= (int64_t)TOKEN)
		return LB_SHARE_HAS;
	/* The share may change at the next tick, so wait no longer than that. */
	*until_us = now_us + lb_quota_wait_us(&now, tokens, 1000ull * LB_SHARE_TICK_MS);
	return LB_SHARE_REFUSED;
}

void lb_share_missed(struct lb_share *s, const struct lb_share_ask *ask, uint32_t count)
{
	struct key *k = share_key_of(s, ask);

	if (k)
		k->missed += count < LB_SHARE_MISSED_MAX ? count : LB_SHARE_MISSED_MAX;
}

void lb_share_spend(struct lb_share *s, const struct lb_share_ask *ask)
{
	struct key *k = share_key_of(s, ask);

	if (k)
		__atomic_fetch_add(&share_quota(s, k)->spent, TOKEN, __ATOMIC_SEQ_CST);
}

bool lb_share_max(struct lb_share *s, const struct lb_share_ask *ask, uint64_t now_us,
		  uint32_t *max)
{
	struct key *k = share_key_of(s, ask);

	if (!k)
		return false;
	share_apply(s, k, ask, now_us);
	share_refill(s, k, now_us);
	*max = share_held_max(k, k->share);
	share_set_slots(s, k, *max);
	return true;
}

void lb_share_want(struct lb_share *s, const struct lb_share_ask *ask)
{
	struct key *k = share_key_of(s, ask);

	if (k)
		k->asked++;
}

int lb_share_track(struct lb_share *s, const struct lb_share_ask *ask, uint64_t now_us)
{
	struct key *k = NULL;

	/*
	 * If the key is tracked already, it belongs to another label, and cannot be shared for this
	 * one.
	 */
	if (!share_find(s, ask->key))
		k = share_add(s, ask->key, ask->label->kind != LB_SHARE_RATE, ask->limit.most,
			      now_us);
	if (!k) {
		s->counts.untracked++;
		return -ENOSPC;
	}
	share_apply(s, k, ask, now_us);
	return 0;
}

void lb_share_name(struct lb_share *s, const struct lb_share_ask *ask, uint64_t now_us)
{
	struct key *k = share_key_of(s, ask);

	if (k)
		share_apply(s, k, ask, now_us);
	else
		(void)lb_share_track(s, ask, now_us);
}

/* --- time ------------------------------------------------------------------------------------- */

/*
 * Returns what clients ask for per second. SYNs that the kernel refused may be forged. So they
 * raise the result up to the limit and no further.
 */
static uint64_t share_asked(const struct key *k, uint64_t span_us)
{
	uint64_t asked = k->asked * TOKEN / span_us, missed = k->missed * TOKEN / span_us;

	return asked + share_smaller(missed, share_less(k->limit.most * 1000ull, asked));
}

/* The estimate rises at once and falls slowly, so that a node in need does not wait. */
static void share_estimate(struct key *k, uint64_t now_us)
{
	uint64_t span_us = now_us - k->since_us, rate;

	/* The time is too short for an estimate. */
	if (k->young && span_us < 1000 * LB_SHARE_TICK_MS / 2)
		return;
	rate = share_asked(k, span_us);
	/* No connection where many were expected is no accident: the clients have gone. */
	if (k->young || (!rate && k->demand * span_us > GONE * TOKEN))
		k->demand = rate;
	else if (rate >= k->demand || !rate)
		k->demand = (rate + k->demand) / 2;
	else
		k->demand = (3 * k->demand + rate) / 4;
	k->young = false;
	k->asked = k->missed = 0;
	k->since_us = now_us;
}

bool lb_share_has_strangers(const struct lb_share *s)
{
	return s->strangers;
}

static void share_tick_keys(struct lb_share *s, uint64_t now_us)
{
	uint64_t slots_until_us = UINT64_MAX;

	for (uint32_t i = 0; i < s->keys_count; i++) {
		struct key *k = &s->keys[i];

		share_collect(s, k);
		if (k->held)
			share_held_tick(s, k, now_us);
		else
			share_estimate(k, now_us);
		share_refill(s, k, now_us);
		if (k->held)
			slots_until_us = share_smaller(slots_until_us, k->share_us);
	}
	share_set_slots_until(s, slots_until_us);
}

void lb_share_tick(struct lb_share *s, uint64_t now_us)
{
	uint32_t told = 0;

	if (now_us <= s->tick_us)
		return;
	share_tick_keys(s, now_us);
	s->tick_us = now_us;
	s->strangers = false;
	if (s->leaving && now_us >= s->left_us) {
		share_resize(s, s->known - s->leaving, now_us);
		s->leaving = 0;
	}
	for (uint32_t i = 0; i < s->nodes_count && told < LB_SHARE_FANOUT; i++) {
		uint32_t node = s->next_node++ % s->nodes_count;

		if (s->nodes[node].id && s->nodes[node].there)
			told += share_send_to(s, node, now_us);
	}
}

/* --- reports ---------------------------------------------------------------------------------- */

/*
 * The sum of all own quotas in parts of 2^32. A node that has not said by how many nodes it divides
 * is assumed to agree with this one.
 */
static uint64_t share_safe_parts(const struct lb_share *s)
{
	uint64_t ours = (1ull << 32) / lb_share_size(s), sum = ours * s->known;

	for (uint32_t i = 0; i < s->nodes_count; i++)
		if (s->nodes[i].id && s->nodes[i].size)
			sum = sum - ours + (1ull << 32) / s->nodes[i].size;
	/* Expected nodes that were never seen have their quota, too. */
	if (s->params.size_min > s->known)
		sum += ours * (s->params.size_min - s->known);
	return sum + s->known;
}

uint64_t lb_share_bound(const struct lb_share *s, const struct lb_share_limit *limit,
			uint64_t window_us)
{
	unsigned __int128 tokens =
		(unsigned __int128)limit->most * window_us / 1000000 + limit->burst;

	return (uint64_t)(tokens * share_safe_parts(s) >> 32) + 1 + lb_share_size(s);
}

static uint64_t share_borrowed_of(const struct key *k, uint32_t node, uint64_t now_us)
{
	if (k->held)
		return k->pairs[node].kept;
	return now_us < k->pairs[node].borrowed_us ? k->pairs[node].borrowed : 0;
}

void lb_share_each(struct lb_share *s, uint64_t now_us,
		   void (*fn)(void *arg, const struct lb_share_view *view), void *arg)
{
	for (uint32_t i = 0; i < s->keys_count; i++) {
		struct key *k = &s->keys[i];
		struct lb_share_view v = {.key = k->key, .label = &k->label, .limit = k->limit};

		share_refill(s, k, now_us);
		v.demand = k->demand;
		v.safe = share_safe(s, k);
		v.share = k->share;
		v.used = k->used;
		for (uint32_t j = 0; j < s->nodes_count; j++) {
			v.lent += share_away(k, j);
			v.borrowed += share_borrowed_of(k, j, now_us);
		}
		/*
		 * Connections from former loans are in use, although the share does not cover them.
		 */
		v.share = v.share > k->used ? v.share : k->used;
		fn(arg, &v);
	}
}

const struct lb_share_counts *lb_share_counts(const struct lb_share *s)
{
	return &s->counts;
}

/* --- creation --------------------------------------------------------------------------------- */

int lb_share_new(struct lb_share **ret, const struct lb_share_params *params, uint64_t now_us)
{
	LB_AUTO(lb_share_free) struct lb_share *s = NULL;

	if (!params->self || !params->size_min || !params->nodes_max || !params->keys_max ||
	    params->keys_max > LB_SHARE_KEYS_MAX)
		return -EINVAL;
	s = calloc(1, sizeof(*s));
	if (!s)
		return -ENOMEM;
	s->params = *params;
	s->known = 1;
	s->tick_us = now_us;
	s->nodes = calloc(params->nodes_max, sizeof(*s->nodes));
	s->keys = calloc(params->keys_max, sizeof(*s->keys));
	s->heads = calloc(params->keys_max, sizeof(*s->heads));
	s->own_quotas = calloc(params->keys_max, sizeof(*s->own_quotas));
	if (!s->nodes || !s->keys || !s->heads || !s->own_quotas)
		return -ENOMEM;
	s->home = (struct lb_share_home){.node = &s->own_node, .quotas = s->own_quotas};
	share_set_sizes(s);
	share_set_slots_until(s, UINT64_MAX);
	*ret = LB_TAKE_PTR(s);
	return 0;
}

void lb_share_free(struct lb_share **ps)
{
	struct lb_share *s = *ps;

	if (!s)
		return;
	*ps = NULL;
	for (uint32_t i = 0; i < s->keys_count; i++)
		free(s->keys[i].pairs);
	free(s->own_quotas);
	free(s->heads);
	free(s->keys);
	free(s->nodes);
	free(s);
}
