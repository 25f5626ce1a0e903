/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Selects the backend of a new flow as the balancing methods of the daemon do. */
#ifndef LB_BPF_NAT_SELECT_H
#define LB_BPF_NAT_SELECT_H

#include <lb/hash.h>

#include "graft/packet.h"
#include "nat/debts.h"

#define NAT_NO_ENTRY   0xffffffffu /* no table has that many */
#define NAT_NO_BACKEND LB_NAT_BACKENDS_MAX
#define NAT_TRY_AGAIN  (NAT_NO_BACKEND + 1)

#define NAT_PICKS 8 /* backends that are looked at for one connection */
/* Incomplete handshakes may have one of so many parts of a backend's limit, rounded up. */
#define NAT_HALF_PARTS 8

struct nat_pick_chunk {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_NAT_PICKS_CHUNK / LB_NAT_PICKS_EACH);
	__uint(map_flags, BPF_F_MMAPABLE);
	CHUNKS_TYPES(struct lb_nat_picks);
};

/*
 * The backends of all rules in the order of their turns, or by hash (lb_nat_rule.picks). Each
 * daemon has its own.
 */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, LB_NAT_PICKS_MAX / LB_NAT_PICKS_CHUNK);
	__type(key, __u32);
	__array(values, struct nat_pick_chunk);
} lb_nat_picks SEC(".maps");

static __always_inline __u64 nat_hash_client(const struct packet *p)
{
	return p->ipv6 ? lb_hash(&p->f.ip6.saddr, 16) : lb_hash(&p->f.ip4.saddr, 4);
}

/*
 * Counts a connection to <b>. False: it takes none. See LIMITS in lb/nat_rule.h: the atomic
 * addition is a full barrier. The bits <despite> of lb_nat_backend.out are ignored.
 */
static __always_inline bool nat_take_slot(struct lb_nat_backend *b, __u32 despite)
{
	__u32 flows;

	if (b->out & ~despite || !b->source_count)
		return false;
	flows = __sync_fetch_and_add(&b->flows, 1) + 1;
	/* <out> once more: a drain that has begun meanwhile may have found no connection. */
	if (!(*(volatile __u32 *)&b->out & ~despite) &&
	    (!b->limit || flows + *(volatile __u32 *)&b->used <= b->limit))
		return true;
	nat_drop_slot(b);
	return false;
}

/*
 * Whether <b> has too many flows whose client has not completed the handshake. Each of them counts
 * towards its limit, so forged SYNs may have only a part of that.
 */
static __always_inline bool nat_is_flooded(const struct lb_nat_config *c,
					   const struct lb_nat_backend *b)
{
	return b->half >= c->half_max || (b->limit && b->half * NAT_HALF_PARTS >= b->limit);
}

/* Whether the flow <s> is trying <backend>, or has tried it in vain. */
static __always_inline bool nat_was_tried(const struct lb_nat_side *s, __u32 backend)
{
	for (__u32 i = 0; s && i < LB_NAT_TRIES_MAX; i++)
		if (i < s->failed.count && s->failed.backend[i] == backend)
			return true;
	return s && s->backend == backend;
}

/* Returns pick <number> of all rules' picks. */
static __always_inline __u32 nat_pick_at(__u32 number)
{
	const struct lb_nat_picks *p = chunks_entry_of(
		&lb_nat_picks, LB_NAT_PICKS_CHUNK / LB_NAT_PICKS_EACH, number / LB_NAT_PICKS_EACH);

	return p ? p->backend[number & (LB_NAT_PICKS_EACH - 1)] : LB_NAT_BACKENDS_MAX;
}

/* Connections of <b>, those of the daemon included. */
static __always_inline __u32 nat_load(const struct lb_nat_backend *b)
{
	return *(volatile __u32 *)&b->flows + *(volatile __u32 *)&b->used;
}

static __always_inline bool nat_has_room(const struct lb_nat_backend *b)
{
	return !b->out && b->source_count && (!b->limit || nat_load(b) < b->limit);
}

/* Whether only the daemon may select a backend for clients of <rule>: see lb/sticky.h. */
static __always_inline bool nat_is_sticky(const struct lb_nat_rule *rule)
{
	return rule && rule->flags & LB_NAT_RULE_STICKY;
}

/* What a search for a backend works on. */
struct nat_search {
	struct lb_nat_rule *rule;
	const struct lb_nat_side *side; /* the flow, which has tried others; NULL: it is new */
	__u64 client;                   /* hash of its address */
	__u32 first, count;             /* the rule's picks */
	__u32 turn;
	__u32 best; /* a backend; LB_NAT_BACKENDS_MAX: none yet */
	__u32 best_load, best_weight;
};

/* Takes pick <at> if it has room, and fewer connections for its weight than the best so far. */
static __always_inline void nat_compare(struct nat_search *s, __u32 at)
{
	__u32 pick = nat_pick_at(s->first + at);
	const struct lb_nat_backend *b = nat_backend_of(pick);
	__u32 load;

	if (!b || !nat_has_room(b))
		return;
	load = nat_load(b);
	if ((s->best != LB_NAT_BACKENDS_MAX &&
	     (__u64)load * s->best_weight >= (__u64)s->best_load * b->weight) ||
	    nat_was_tried(s->side, pick))
		return;
	s->best = pick;
	s->best_load = load;
	s->best_weight = b->weight;
}

/*
 * Compares two backends that are drawn at random by weight. They differ, because the second draw
 * leaves out the picks of the first backend. While the daemon changes the picks, a number may be
 * out of date, and the same backend may come twice.
 */
static __always_inline void nat_compare_two(struct nat_search *s)
{
	__u32 at = bpf_get_prandom_u32() % s->count;
	const struct lb_nat_backend *first = nat_backend_of(nat_pick_at(s->first + at));
	__u32 own_at = first ? first->own_picks_at : 0, own = first ? first->own_picks : 0;

	nat_compare(s, at);
	if (own >= s->count)
		return;
	at = bpf_get_prandom_u32() % (s->count - own);
	nat_compare(s, at < own_at ? at : at + own);
}

/*
 * Looks at the picks from s->turn on. The search by order ends at the first backend that can take
 * the connection. The search by load ends at an idle one, because no backend is less busy.
 */
static long nat_compare_next(__u32 n, void *ctx)
{
	struct nat_search *s = ctx;

	if (n >= s->count)
		return 1;
	nat_compare(s, (s->turn + n) % s->count);
	return s->best != LB_NAT_BACKENDS_MAX &&
	       (!s->best_load || s->rule->method == LB_NAT_BY_ORDER);
}

/*
 * Names the next backend, which may be full. <attempt> is not 0 when those named before could not
 * take the connection.
 */
static __always_inline __u32 nat_next(struct nat_search *s, __u32 attempt)
{
	const __u64 other[2] = {s->client, attempt};

	s->best = LB_NAT_BACKENDS_MAX;
	switch (s->rule->method) {
	case LB_NAT_BY_CLIENT:
		/* As source_hash_next() does. */
		return nat_pick_at(s->first +
				   (attempt ? lb_hash(other, sizeof(other)) : s->client) %
					   s->count);
	case LB_NAT_BY_TWO:
		nat_compare_two(s);
		return s->best;
	case LB_NAT_BY_LOAD:
		/* Begin at another pick each time, so that equally busy backends take turns. */
		s->turn = __sync_fetch_and_add(&s->rule->turn, 1);
		__attribute__((fallthrough));
	case LB_NAT_BY_ORDER:
		bpf_loop(LB_NAT_LOAD_MAX, nat_compare_next, s, 0);
		return s->best;
	default:
		return nat_pick_at(s->first + __sync_fetch_and_add(&s->rule->turn, 1) % s->count);
	}
}

/*
 * Makes the verifier forget where a number on the stack has come from. When it traces an index back
 * to an argument of a global function, it tracks all registers exactly, even dead ones. Linux 6.18
 * then fails in a loop's callback, with "backtracking call unexpected regs".
 */
static __always_inline void nat_hide_origin(__u64 *number)
{
	((volatile __u8 *)number)[1] |= 0;
}

/*
 * One attempt of nat_pick(), with the same results, or NAT_TRY_AGAIN. Not static: the verifier
 * checks it once, not for each attempt.
 */
__noinline __u32 nat_try(__u32 rule, __u64 client, __u32 entry, __u32 attempt)
{
	struct nat_search s = {
		.rule = nat_rule_of(rule), .side = nat_side_of(entry), .client = client};
	struct lb_nat_backend *b;
	__u64 picks;
	__u32 pick;

	if (!s.rule)
		return NAT_NO_BACKEND;
	nat_hide_origin(&s.client);
	picks = *(volatile __u64 *)&s.rule->picks;
	s.first = (__u32)picks;
	s.count = picks >> 32;
	if (!s.count)
		return NAT_NO_BACKEND;
	pick = nat_next(&s, attempt);
	b = nat_backend_of(pick);
	if (b && !nat_was_tried(s.side, pick) && nat_take_slot(b, 0))
		return pick;
	/* These searches have looked at all backends. */
	if (s.rule->method == LB_NAT_BY_LOAD || s.rule->method == LB_NAT_BY_ORDER)
		return s.best == NAT_NO_BACKEND ? NAT_NO_BACKEND : NAT_TRY_AGAIN;
	if (s.rule->method == LB_NAT_BY_CLIENT && attempt + 1 >= LB_NAT_HASH_ATTEMPTS)
		return NAT_NO_BACKEND;
	return NAT_TRY_AGAIN;
}

/*
 * Selects the next backend of <rule> as balance/select.c does, and counts the connection there.
 * <entry> is that of a flow that has tried others, or NAT_NO_ENTRY. NAT_NO_BACKEND: no backend can
 * take it. Not static: the verifier checks it once.
 */
__noinline __u32 nat_pick(__u32 rule, __u64 client, __u32 entry)
{
	/* The verifier of 6.1 refuses a loop whose last instruction runs on into its first one. */
#pragma unroll
	for (__u32 attempt = 0; attempt < NAT_PICKS; attempt++) {
		__u32 backend = nat_try(rule, client, entry, attempt);

		if (backend != NAT_TRY_AGAIN)
			return backend;
	}
	return NAT_NO_BACKEND;
}

#endif
