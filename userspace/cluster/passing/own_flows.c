/* SPDX-License-Identifier: MIT */
/*
 * See own_flows.h. An entry may change while it is read here. Its bit is cleared before that and
 * set after the change, so the next look corrects the result.
 */
#include "cluster/passing/own_flows.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "cluster/passing/conversations.h"

#define SLICE_ENTRIES   16384u
#define YOUNG_DATAGRAMS 2u
#define YOUNG_US        (1000000u / LB_OWN_FLOWS_YOUNG_RATE)
#define RULES           64u /* further rules share the rates of these */
/* In so many ticks, a walk comes to all young flows that wait. */
#define WAITING_TICKS (1000u / LB_CONVERSATIONS_TICK_MS)
/* And in so many to all entries, because the repair after a kill frees some without a bit. */
#define ALL_TICKS (60u * WAITING_TICKS)
#define IN_SET    (1ull << 63)

struct lb_own_flows {
	struct lb_own_flows_opts opts;
	uint64_t *in_set;  /* by entry: 0, or IN_SET plus the hash that the set has for it */
	uint64_t *waiting; /* a bit for each entry whose young flow is not in the set */
	bool has_begun;
	uint32_t next_word; /* of lb_udp_table.changed */
	uint64_t ticks, now_us;
	uint64_t paid_us[RULES]; /* when the young flows so far would have passed at their rate */
};

/* The words of a bitmap that have used entries. */
static uint32_t own_flows_words(const struct lb_own_flows *o)
{
	return howmany(__atomic_load_n(&o->opts.table.meta->used, __ATOMIC_RELAXED), 64);
}

int lb_own_flows_new(struct lb_own_flows **ret, const struct lb_own_flows_opts *opts)
{
	LB_AUTO(lb_own_flows_free) struct lb_own_flows *o = calloc(1, sizeof(*o));
	uint32_t entries = opts->table.meta->entries;

	if (!o)
		return -ENOMEM;
	o->opts = *opts;
	o->in_set = calloc(entries, sizeof(*o->in_set));
	o->waiting = calloc(howmany(entries, 64), sizeof(*o->waiting));
	if (!o->in_set || !o->waiting)
		return -ENOMEM;
	*ret = LB_TAKE_PTR(o);
	return 0;
}

void lb_own_flows_free(struct lb_own_flows **po)
{
	struct lb_own_flows *o = LB_TAKE_PTR(*po);

	if (!o)
		return;
	free(o->in_set);
	free(o->waiting);
	free(o);
}

/* --- one entry -------------------------------------------------------------------------------- */

/* Returns what <in_set> should have for <f>. */
static uint64_t own_flows_hash(const struct lb_own_flows *o, const struct lb_udp_flow *f)
{
	const struct lb_udp_key *from = &f->side[LB_LEG_CLIENT].key;
	struct lb_passing_key key = {.protocol = IPPROTO_UDP};

	if (!lb_udp_takes(lb_udp_state(f), LB_LEG_CLIENT) || f->answers || from->variant)
		return 0;
	memcpy(key.client, from->peer, sizeof(key.client));
	memcpy(key.own, from->own, sizeof(key.own));
	key.client_port = from->peer_port;
	key.own_port = from->own_port;
	return o->opts.is_shared(o->opts.arg, key.own) ? IN_SET | lb_filter_hash(&key) : 0;
}

static bool own_flows_is_young(const struct lb_udp_flow *f)
{
	return __atomic_load_n(&f->side[0].datagrams, __ATOMIC_RELAXED) <= YOUNG_DATAGRAMS &&
	       __atomic_load_n(&f->side[1].datagrams, __ATOMIC_RELAXED) <= YOUNG_DATAGRAMS;
}

static bool own_flows_must_wait(const struct lb_own_flows *o, const struct lb_udp_flow *f)
{
	return o->paid_us[f->rule % RULES] >=
		       o->now_us + (uint64_t)LB_OWN_FLOWS_YOUNG_BURST * YOUNG_US &&
	       own_flows_is_young(f);
}

/* Whether <f> may enter the set now. A hash that is there already, as a hold, costs no message. */
static bool own_flows_admit(struct lb_own_flows *o, const struct lb_udp_flow *f, uint64_t hash)
{
	uint64_t *paid_us = &o->paid_us[f->rule % RULES];

	if (!o->has_begun || !own_flows_is_young(f) || lb_announced_has(o->opts.announced, hash))
		return true;
	if (own_flows_must_wait(o, f))
		return false;
	*paid_us = MAX(*paid_us, o->now_us) + YOUNG_US;
	return true;
}

static void own_flows_look(struct lb_own_flows *o, uint32_t entry)
{
	const struct lb_udp_flow *f = &o->opts.table.flows[entry];
	uint64_t wanted = own_flows_hash(o, f), *has = &o->in_set[entry];

	o->waiting[entry / 64] &= ~(1ull << entry % 64);
	if (*has == wanted)
		return;
	if (*has)
		lb_announced_remove(o->opts.announced, *has & ~IN_SET);
	*has = wanted && own_flows_admit(o, f, wanted & ~IN_SET) ? wanted : 0;
	if (*has)
		lb_announced_add(o->opts.announced, *has & ~IN_SET);
	else if (wanted)
		o->waiting[entry / 64] |= 1ull << entry % 64;
}

/* --- the walks -------------------------------------------------------------------------------- */

/* Takes the lowest of the <bits> of <word>, and returns its entry. */
static uint32_t own_flows_take(uint32_t word, uint64_t *bits)
{
	uint32_t entry = word * 64 + (uint32_t)__builtin_ctzll(*bits);

	*bits &= *bits - 1;
	return entry;
}

static void own_flows_mark(struct lb_own_flows *o, uint32_t word)
{
	uint32_t entries = MIN(o->opts.table.meta->entries - word * 64, 64);

	__atomic_fetch_or(&o->opts.table.changed[word], UINT64_MAX >> (64 - entries),
			  __ATOMIC_RELAXED);
}

void lb_own_flows_look_again(struct lb_own_flows *o)
{
	for (uint32_t word = own_flows_words(o); word--;)
		own_flows_mark(o, word);
}

/* Returns whether it has come to all entries that have changed. */
static bool own_flows_walk_changed(struct lb_own_flows *o, uint32_t words)
{
	uint32_t looks = 0, seen;

	for (seen = 0; seen < words && looks < SLICE_ENTRIES; seen++) {
		uint32_t word = o->next_word;
		uint64_t *changed = &o->opts.table.changed[word], bits = 0;

		if (__atomic_load_n(changed, __ATOMIC_RELAXED))
			bits = __atomic_exchange_n(changed, 0, __ATOMIC_ACQUIRE);
		for (; bits; looks++)
			own_flows_look(o, own_flows_take(word, &bits));
		o->next_word = word + 1 < words ? word + 1 : 0;
	}
	return seen == words;
}

static void own_flows_walk_waiting(struct lb_own_flows *o, uint32_t word)
{
	for (uint64_t bits = o->waiting[word]; bits;) {
		uint32_t entry = own_flows_take(word, &bits);

		if (!own_flows_must_wait(o, &o->opts.table.flows[entry]))
			own_flows_look(o, entry);
	}
}

bool lb_own_flows_follow(struct lb_own_flows *o, uint64_t now_ms)
{
	uint32_t words = own_flows_words(o);

	o->now_us = now_ms * 1000;
	if (!o->ticks++)
		lb_own_flows_look_again(o);
	for (uint32_t word = o->ticks % ALL_TICKS; word < words; word += ALL_TICKS)
		own_flows_mark(o, word);
	o->has_begun |= own_flows_walk_changed(o, words);
	for (uint32_t word = o->ticks % WAITING_TICKS; word < words; word += WAITING_TICKS)
		own_flows_walk_waiting(o, word);
	return o->has_begun;
}
