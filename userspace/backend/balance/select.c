/* SPDX-License-Identifier: MIT */
/*
 * Decides which backend gets a connection. This file never looks at a descriptor, a session or a
 * clock. The methods (method.h) name a backend; limits, backups, retries and waiting clients are
 * handled here, the same for all methods.
 */
#include "backend/balance/select.h"

#include <errno.h>

#include "backend/balance/select_internal.h"
#include "backend/balance/sticky.h"
#include "backend/balance/tried.h"
#include "backend/identity.h"
#include "base/hash.h"

/* Virtual time from one turn of a backend with weight 1 to its next turn. */
#define TURN 65536u
/* The search for a waiter that can use a free backend skips at most this many others. */
#define SKIPPED_MAX 64u
/* Besides, it skips this many that wait for their own backends, which costs less. */
#define SKIPPED_STICKY_MAX 4096u
/* For so many backends, each search reads anew how many connections the kernel's program has. */
#define REREAD_MAX 8u
/* A client passes over at most so many turns of backends that its address cannot reach. */
#define PASSED_MAX 512u

/* --- picks, all under the lock ---------------------------------------------------------------- */

/*
 * Connections of the kernel's program begin and end at any time. A backend that was full once
 * counts as full until the search under way has ended, so that all steps of the search agree.
 */
static bool select_has_capacity_beside_nat(const struct lb_select *sel, struct lb_backend *b)
{
	if (lb_backend_active(b) >= select_limit(sel, b))
		b->full_in = sel->search;
	return b->full_in != sel->search;
}

static bool select_has_capacity(const struct lb_select *sel, struct lb_backend *b)
{
	if (!b->limit)
		return true;
	if (b->active >= select_limit(sel, b))
		return false;
	return !b->nat || select_has_capacity_beside_nat(sel, b);
}

static bool select_is_last_resort(const struct lb_backend *b, const struct lb_select_ask *ask)
{
	if (select_is_eligible(b))
		return __atomic_load_n(&b->recovered_ms, __ATOMIC_RELAXED) > ask->since_ms;
	return lb_backend_is_only_ejected(b) && b->weight &&
	       (ask->ejected == LB_SELECT_EJECTED_ANY ||
		lb_backend_last_failure(b) == LB_FAILURE_CONNECT);
}

/* Whether <ask> accepts <b>, which may be full. */
static bool select_suits(const struct lb_backend *b, const struct lb_select_ask *ask)
{
	if (ask->ejected ? !select_is_last_resort(b, ask) : !select_is_eligible(b))
		return false;
	return !lb_tried_has(ask->tried, ask->tried_count, b->id) && select_is_reachable(b, ask);
}

/* Whether <b> can take the connection of <ask> now. */
static bool select_can_take(const struct lb_select *sel, struct lb_backend *b,
			    const struct lb_select_ask *ask)
{
	return select_has_capacity(sel, b) && select_suits(b, ask);
}

static struct lb_backend *select_next(struct lb_select *sel, const struct lb_select_ask *ask,
				      uint32_t attempt)
{
	return sel->table.ops.next(sel->table.data, &sel->state, ask->source, attempt);
}

/*
 * Returns the method's own pick. Where backends take turns, each address family goes through the
 * turns by itself, so that the weights hold among the backends that its clients can reach.
 */
static struct lb_backend *select_own_pick(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_balance_state state;
	struct lb_backend *b;
	uint32_t passed = 0;
	uint64_t *turn;

	if (!ask->origin || !sel->table.ops.has_own_turns || ask->backups == LB_SELECT_BACKUPS_ONLY)
		return select_next(sel, ask, 0);
	state = sel->state;
	turn = &sel->family_turn[ask->origin->addr.sa.sa_family == AF_INET6];
	do {
		state.turn = (*turn)++;
		b = sel->table.ops.next(sel->table.data, &state, ask->source, 0);
	} while (b && !select_is_reachable(b, ask) && ++passed < PASSED_MAX);
	return b;
}

static bool select_by_turn(const struct lb_backend *a, const struct lb_backend *b, uint64_t source)
{
	return a->turn < b->turn;
}

static bool select_by_load(const struct lb_backend *a, const struct lb_backend *b, uint64_t source)
{
	return lb_balance_less_busy(a, b);
}

/* Rendezvous hashing: every node ranks the backends alike for a client. */
static bool select_by_client(const struct lb_backend *a, const struct lb_backend *b,
			     uint64_t source)
{
	return lb_hash_mix(source ^ lb_identity_hashed(a)) >
	       lb_hash_mix(source ^ lb_identity_hashed(b));
}

/*
 * Inlined, so that each order gets a loop of its own without a call for each backend. <before>
 * NULL: the order of the set.
 */
__attribute__((always_inline)) static inline struct lb_backend *select_first(
	const struct lb_select *sel, uint32_t tier, const struct lb_select_ask *ask,
	bool (*before)(const struct lb_backend *a, const struct lb_backend *b, uint64_t source))
{
	struct lb_backend *best = NULL;

	for (uint32_t i = 0; i < sel->pool->count && (before || !best); i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (b->tier == tier && select_can_take(sel, b, ask) &&
		    (!best || before(b, best, ask->source)))
			best = b;
	}
	return best;
}

/*
 * Used when the method's own pick is full or was tried already. The cost is bounded by the size of
 * the pool.
 */
static struct lb_backend *select_other(struct lb_select *sel, uint32_t tier,
				       const struct lb_select_ask *ask)
{
	for (uint32_t attempt = 1; attempt < sel->table.ops.attempts; attempt++) {
		struct lb_backend *b = select_next(sel, ask, attempt);

		if (b && b->tier == tier && select_can_take(sel, b, ask))
			return b;
	}
	switch (sel->table.ops.fallback) {
	case LB_BALANCE_BY_LOAD:
		return select_first(sel, tier, ask, select_by_load);
	case LB_BALANCE_BY_CLIENT:
		return select_first(sel, tier, ask, select_by_client);
	case LB_BALANCE_BY_ORDER:
		return select_first(sel, tier, ask, NULL);
	case LB_BALANCE_BY_TURN:
		break;
	}
	return select_first(sel, tier, ask, select_by_turn);
}

/* Inlined, because every connection needs it twice. */
__attribute__((always_inline)) static inline void
select_set_active(struct lb_select *sel, struct lb_backend *b, uint64_t active)
{
	/* Atomic, because any thread may read <active> without the lock. */
	__atomic_store_n(&b->active, active, __ATOMIC_RELAXED);
	if (b->nat)
		__atomic_store_n(&b->nat->used, (uint32_t)active, __ATOMIC_RELAXED);
	select_changed(sel, b);
}

/*
 * Counts a connection to <b>. Returns false if the kernel's program has used the last capacity of
 * <b> in the meantime. The protocol is that of LIMITS in lb/nat_rule.h.
 */
static bool select_count(struct lb_select *sel, struct lb_backend *b)
{
	select_set_active(sel, b, b->active + 1);
	if (!b->nat || !b->limit)
		return true;
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
	if (lb_backend_active(b) <= select_limit(sel, b))
		return true;
	b->full_in = sel->search;
	select_set_active(sel, b, b->active - 1);
	return false;
}

/*
 * Methods that depend on the number of connections are not told when the program begins or ends
 * some. So each search lets them look at a few backends again.
 */
static void select_reread(struct lb_select *sel)
{
	const struct lb_pool *pool = sel->pool;

	for (uint32_t i = 0; i < pool->count && i < REREAD_MAX; i++) {
		sel->reread = sel->reread + 1 < pool->count ? sel->reread + 1 : 0;
		select_changed(sel, pool->backends[sel->reread]);
	}
}

/*
 * Fair queueing in virtual time: the heavier a backend, the sooner its next turn. The clock stands
 * at the last turn, so a backend that was out of service does not catch up.
 */
static void select_take_turn(struct lb_select *sel, struct lb_backend *b)
{
	if (b->turn > sel->clock)
		sel->clock = b->turn;
	else
		b->turn = sel->clock;
	b->turn += TURN / b->weight;
}

/* Whether a backend of <tier> that <ask> accepts is full. */
static bool select_finds_full(const struct lb_select *sel, uint32_t tier,
			      const struct lb_select_ask *ask)
{
	for (uint32_t i = 0; i < sel->pool->count; i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (b->tier == tier && select_suits(b, ask) && !select_has_capacity(sel, b))
			return true;
	}
	return false;
}

/* Returns the lowest tier after <tier> in which <ask> accepts a backend. */
static uint32_t select_tier_after(const struct lb_select *sel, uint32_t tier,
				  const struct lb_select_ask *ask, bool may_be_full)
{
	uint32_t lowest = LB_SELECT_NO_TIER;

	for (uint32_t i = 0; i < sel->pool->count; i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (b->tier > tier && b->tier < lowest && select_suits(b, ask) &&
		    (may_be_full || select_has_capacity(sel, b)))
			lowest = b->tier;
	}
	return lowest;
}

/* Whether <tier> has an eligible backend that the client's address can reach. */
static bool select_reaches_tier(const struct lb_select *sel, uint32_t tier,
				const struct lb_select_ask *ask)
{
	for (uint32_t i = 0; i < sel->pool->count; i++) {
		const struct lb_backend *b = sel->pool->backends[i];

		if (b->tier == tier && select_is_eligible(b) && select_is_reachable(b, ask))
			return true;
	}
	return false;
}

/* Returns the tier that is to serve <ask>. */
static uint32_t select_tier_for(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	uint32_t tier;

	if (ask->backups == LB_SELECT_BACKUPS_ONLY)
		return select_tier_after(sel, 0, ask, true);
	tier = lb_select_serving_tier(sel);
	if (ask->origin && sel->table.backups == LB_BACKUPS_ALL &&
	    !select_reaches_tier(sel, tier, ask))
		return select_tier_after(sel, tier, ask, true);
	return tier;
}

/* Whether <ask> goes on to a later tier, because <tier> has no capacity for it. */
static bool select_spills(const struct lb_select *sel, uint32_t tier,
			  const struct lb_select_ask *ask)
{
	return ask->backups == LB_SELECT_BACKUPS_WHEN_FULL &&
	       sel->table.backups == LB_BACKUPS_ALL && select_finds_full(sel, tier, ask);
}

static bool select_waits_for_own(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	return ask->waits_for_own && sel->table.ops.fallback == LB_BALANCE_BY_CLIENT;
}

/* Finds a backend when the method's own pick, <first>, may not do. */
static struct lb_backend *select_search(struct lb_select *sel, struct lb_backend *first,
					const struct lb_select_ask *ask)
{
	uint32_t tier = select_tier_for(sel, ask);
	struct lb_backend *b;

	if (first->tier == tier && select_can_take(sel, first, ask))
		return first;
	if (first->tier == tier && select_waits_for_own(sel, ask) && select_suits(first, ask))
		return NULL;
	b = select_other(sel, tier, ask);
	if (b || !select_spills(sel, tier, ask))
		return b;
	return select_other(sel, select_tier_after(sel, tier, ask, false), ask);
}

/* Returns the method's own pick, <first>, or the backend that takes its place. NULL: none can. */
static inline struct lb_backend *select_settle(struct lb_select *sel, struct lb_backend *first,
					       const struct lb_select_ask *ask)
{
	if (first && (ask->backups == LB_SELECT_BACKUPS_ONLY || !select_can_take(sel, first, ask)))
		return select_search(sel, first, ask);
	return first;
}

static struct lb_backend *select_pick(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *first = select_own_pick(sel, ask), *b = select_settle(sel, first, ask);

	if (b && (b != first || !sel->table.ops.has_own_turns))
		select_take_turn(sel, b);
	return b;
}

/* Returns the backend of the set that has <id>, or NULL. */
static struct lb_backend *select_find(const struct lb_select *sel, uint64_t id)
{
	for (uint32_t i = 0; i < sel->pool->count; i++)
		if (sel->pool->backends[i]->id == id)
			return sel->pool->backends[i];
	return NULL;
}

/* Returns the backend of lb_select_ask.selected, or NULL if the connection is not to have it. */
static struct lb_backend *select_honour(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *b = select_find(sel, ask->selected), *own;

	if (!b || b->tier != sel->table.tier || !select_can_take(sel, b, ask))
		return NULL;
	/* The program did not count the clients that were on their way to the daemon. */
	own = sel->table.ops.fallback == LB_BALANCE_BY_LOAD ? select_next(sel, ask, 0) : NULL;
	return own && lb_balance_less_busy(own, b) ? NULL : b;
}

static struct lb_backend *select_take_any(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *b;

	sel->search++;
	if (sel->has_nat && sel->table.ops.changed)
		select_reread(sel);
	b = ask->selected ? select_honour(sel, ask) : NULL;
	if (b && select_count(sel, b)) {
		b->holders++;
		return b;
	}
	do {
		b = select_pick(sel, ask);
		if (!b)
			return NULL;
	} while (!select_count(sel, b));
	/* A connection that asks for a backup alone must not shift the turns of all others. */
	sel->state.turn += ask->backups != LB_SELECT_BACKUPS_ONLY;
	b->holders++;
	return b;
}

static struct lb_backend *select_take_sticky(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *b;

	for (;;) {
		uint64_t had = __atomic_load_n(&ask->sticky->backend, __ATOMIC_ACQUIRE);

		b = lb_select_sticky_backend(sel, ask);
		if (b)
			break;
		b = lb_select_sticky_is_tied(sel, ask) ? NULL : select_take_any(sel, ask);
		if (!b)
			return NULL;
		__atomic_store_n(&ask->sticky->index, b->index, __ATOMIC_RELAXED);
		if (lb_sticky_move(ask->sticky, had, b))
			return b;
		/* Another rule with this table was faster, so its choice holds. */
		b->holders--;
		select_set_active(sel, b, b->active - 1);
	}
	sel->search++;
	if (!select_has_capacity(sel, b) || !select_count(sel, b))
		return NULL;
	b->holders++;
	return b;
}

/* Returns the backend of lb_select_ask.only, which may be full, or NULL if it is out of reach. */
static struct lb_backend *select_only(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *b = select_find(sel, ask->only.id);

	if (!b || __atomic_load_n(&b->out, __ATOMIC_RELAXED) & ~ask->only.despite)
		return NULL;
	if (ask->sticky && sel->sticky.one_writer && lb_select_sticky_is_elsewhere(sel, ask, b))
		return NULL;
	return ask->only.leaves_backups && b->tier > lb_select_serving_tier(sel) ? NULL : b;
}

static struct lb_backend *select_take_only(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *b = select_only(sel, ask);

	sel->search++;
	if (!b || !select_has_capacity(sel, b) || !select_count(sel, b))
		return NULL;
	b->holders++;
	if (ask->sticky) {
		uint64_t had = __atomic_load_n(&ask->sticky->backend, __ATOMIC_ACQUIRE);

		if (!lb_select_sticky_is_elsewhere(sel, ask, b))
			(void)lb_sticky_move(ask->sticky, had, b);
	}
	return b;
}

/* Makes the connection that has just got <b> its probe, and keeps all others away. */
static void select_begin_probe(struct lb_select *sel, struct lb_backend *b)
{
	if (b->probe_begun(b))
		return;
	lb_backend_set_probation(b, LB_PROBATION_PROBED);
	__atomic_fetch_or(&b->out, LB_BACKEND_EJECTED, __ATOMIC_RELAXED);
	lb_causes_follow(b);
	lb_select_publish(sel, b);
}

static struct lb_backend *select_take(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *b;

	if (ask->only.id)
		b = select_take_only(sel, ask);
	else
		b = ask->sticky ? select_take_sticky(sel, ask) : select_take_any(sel, ask);
	if (b && lb_backend_probation(b) == LB_PROBATION_DUE && !ask->is_ahead)
		select_begin_probe(sel, b);
	return b;
}

/* After select_take() found nothing: whether a backend may have capacity for <ask> later. */
static bool select_is_worth_waiting(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	if (ask->only.id)
		return select_only(sel, ask);
	if (ask->sticky && lb_select_sticky_backend(sel, ask))
		return true;
	return select_finds_full(sel, select_tier_for(sel, ask), ask);
}

/*
 * Takes a backend for the next waiter that can use one. Waiters that have tried the free backends
 * are skipped. When a waiter that accepts every backend gets none, there is none for the others,
 * unless they are sticky: their own backend may drain or stand by. A waiter whose only backend has
 * left the set ends its wait without one.
 */
static struct lb_waiter *select_next_waiter(struct lb_select *sel)
{
	struct lb_waiter *w = lb_select_queue_next(&sel->queue, NULL);
	uint32_t skipped = 0, skipped_sticky = 0;

	while (w && skipped < SKIPPED_MAX && skipped_sticky < SKIPPED_STICKY_MAX) {
		w->backend = select_take(sel, &w->ask);
		if (w->backend || (w->ask.only.id && !select_find(sel, w->ask.only.id)))
			return w;
		if (select_waits_for_own(sel, &w->ask) ||
		    (w->ask.sticky && lb_select_sticky_backend(sel, &w->ask)))
			skipped_sticky++;
		else if (!w->ask.sticky && !w->ask.tried_count && !w->ask.origin &&
			 !w->ask.only.id && w->ask.backups != LB_SELECT_BACKUPS_ONLY)
			return NULL;
		else
			skipped++;
		w = lb_select_queue_next(&sel->queue, w);
	}
	return NULL;
}

void lb_select_serve_queue(struct lb_select *sel)
{
	struct lb_waiter *w;

	while ((w = select_next_waiter(sel))) {
		lb_select_queue_serve(&sel->queue, w);
		lb_select_publish_queue(sel);
		w->state = LB_WAITER_GRANTED;
		lb_wakeup_queue_add(w->wakeups, w);
	}
}

/* --- connections ------------------------------------------------------------------------------ */

struct lb_backend *lb_select_take(struct lb_select *sel, const struct lb_select_ask *ask,
				  bool *full)
{
	struct lb_backend *b;
	bool is_busy;

	select_lock(sel);
	b = select_take(sel, ask);
	is_busy = !b && select_is_worth_waiting(sel, ask);
	sel->refused += is_busy;
	select_unlock(sel);
	if (full)
		*full = is_busy;
	return b;
}

/* Whether <tier> has a backend that may be serving connections. */
static bool select_is_in_use(const struct lb_select *sel, uint32_t tier, uint64_t now_ms)
{
	for (uint32_t i = 0; i < sel->pool->count; i++) {
		const struct lb_backend *b = sel->pool->backends[i];

		if (b->tier == tier && select_is_eligible(b) && lb_backend_active(b) &&
		    !lb_backend_is_spared(b, now_ms))
			return true;
	}
	return false;
}

static struct lb_backend *select_pick_ejected(struct lb_select *sel,
					      const struct lb_select_ask *ask, bool later,
					      uint64_t now_ms)
{
	uint32_t serving = lb_select_serving_tier(sel);
	struct lb_backend *b;

	b = select_other(sel, 0, ask);
	if (!b)
		b = select_other(sel, select_tier_after(sel, 0, ask, false), ask);
	if (!b || b->tier == serving)
		return b;
	if (sel->table.backups == LB_BACKUPS_FIRST && select_is_in_use(sel, serving, now_ms))
		return NULL;
	return b->tier < serving || later ? b : NULL;
}

/* A sticky client keeps a backend that is only full. Among ejected ones, it prefers its own. */
static struct lb_backend *select_pick_ejected_sticky(struct lb_select *sel,
						     const struct lb_select_ask *ask, bool later,
						     uint64_t now_ms)
{
	uint64_t identity = __atomic_load_n(&ask->sticky->backend, __ATOMIC_RELAXED);
	struct lb_backend *b;

	if (lb_select_sticky_backend(sel, ask) || lb_select_sticky_is_tied(sel, ask))
		return NULL;
	b = select_pick_ejected(sel, ask, later, now_ms);
	for (uint32_t i = 0; b && i < sel->pool->count; i++) {
		struct lb_backend *own = sel->pool->backends[i];

		if (lb_sticky_identity(ask->sticky->table, own) == identity &&
		    own->tier == b->tier && select_can_take(sel, own, ask))
			return own;
	}
	return b;
}

struct lb_backend *lb_select_take_ejected(struct lb_select *sel, const struct lb_select_ask *ask,
					  bool later, uint64_t now_ms)
{
	struct lb_backend *b;

	select_lock(sel);
	sel->search++;
	do {
		b = ask->sticky ? select_pick_ejected_sticky(sel, ask, later, now_ms)
				: select_pick_ejected(sel, ask, later, now_ms);
	} while (b && !select_count(sel, b));
	if (b) {
		select_take_turn(sel, b);
		b->holders++;
		if (ask->sticky)
			lb_sticky_bind(ask->sticky, b);
	}
	select_unlock(sel);
	return b;
}

bool lb_select_accepts_any(struct lb_select *sel, const struct lb_select_ask *ask)
{
	bool any;

	select_lock(sel);
	any = !(ask->sticky && lb_select_sticky_is_tied(sel, ask)) &&
	      select_reaches_tier(sel, select_tier_for(sel, ask), ask);
	select_unlock(sel);
	return any;
}

bool lb_select_has_full(struct lb_select *sel, const struct lb_select_ask *ask)
{
	bool full;

	select_lock(sel);
	sel->search++;
	full = select_is_worth_waiting(sel, ask);
	select_unlock(sel);
	return full;
}

bool lb_select_has_spare_backup(struct lb_select *sel)
{
	const struct lb_select_ask any = {0};
	uint32_t tier;

	select_lock(sel);
	tier = select_tier_after(sel, lb_select_serving_tier(sel), &any, true);
	select_unlock(sel);
	return tier != LB_SELECT_NO_TIER;
}

int lb_select_wait(struct lb_select *sel, struct lb_waiter *w, uint32_t max)
{
	int err = -ENOSPC;

	select_lock(sel);
	if (sel->queue.count < max || w->has_place)
		err = lb_select_queue_add(&sel->queue, w);
	if (!err) {
		w->state = LB_WAITER_QUEUED;
		lb_select_publish_queue(sel);
		/* A backend may have got capacity since the worker asked. */
		lb_select_serve_queue(sel);
	}
	select_unlock(sel);
	return err;
}

void lb_select_forget_tried(struct lb_select *sel, struct lb_waiter *w)
{
	select_lock(sel);
	if (w->state == LB_WAITER_QUEUED) {
		w->ask.tried_count = 0;
		lb_select_serve_queue(sel);
	}
	select_unlock(sel);
}

struct lb_backend *lb_select_dequeue(struct lb_select *sel, struct lb_waiter *w)
{
	struct lb_backend *b = NULL;

	select_lock(sel);
	if (w->state == LB_WAITER_QUEUED) {
		lb_select_queue_remove(&sel->queue, w);
		lb_select_publish_queue(sel);
	} else if (w->state == LB_WAITER_GRANTED) {
		lb_wakeup_queue_remove(w->wakeups, w);
		b = w->backend;
	}
	w->state = LB_WAITER_OUT;
	select_unlock(sel);
	return b;
}

uint32_t lb_select_waiting(struct lb_select *sel)
{
	return __atomic_load_n(&sel->queue.count, __ATOMIC_RELAXED);
}

void lb_select_adopt(struct lb_select *sel, struct lb_backend *b)
{
	select_lock(sel);
	b->holders++;
	select_set_active(sel, b, b->active + 1);
	select_unlock(sel);
}

void lb_select_release(struct lb_select *sel, struct lb_backend *b)
{
	bool last;

	select_lock(sel);
	select_set_active(sel, b, b->active - 1);
	last = lb_pool_put_locked(b);
	lb_select_serve_queue(sel);
	select_unlock(sel);
	if (last)
		lb_pool_free_backend(b);
}

/* --- dry runs --------------------------------------------------------------------------------- */

/* Picks as for a connection, and puts the method's turns and random numbers back. */
static struct lb_backend *select_pick_on_trial(struct lb_select *sel,
					       const struct lb_select_ask *ask, bool later,
					       uint64_t now_ms)
{
	const uint64_t turns[2] = {sel->family_turn[0], sel->family_turn[1]};
	const struct lb_balance_state state = sel->state;
	struct lb_backend *b;

	if (ask->ejected && ask->sticky)
		b = select_pick_ejected_sticky(sel, ask, later, now_ms);
	else if (ask->ejected)
		b = select_pick_ejected(sel, ask, later, now_ms);
	else if (ask->sticky && lb_select_sticky_is_tied(sel, ask))
		b = NULL;
	else
		b = select_settle(sel, select_own_pick(sel, ask), ask);
	sel->state = state;
	sel->family_turn[0] = turns[0];
	sel->family_turn[1] = turns[1];
	return b;
}

static void select_dry_run_add(struct lb_select_dry_run *p, struct lb_backend *b)
{
	if (p->count < LB_SELECT_DRY_RUN_MAX) {
		p->backends[p->count] = b;
		b->holders++;
	}
	p->count++;
}

/* Adds <picked>, and the backends that turns, load or chance may select in its place. */
static void select_dry_run_add_all(const struct lb_select *sel, const struct lb_select_ask *ask,
				   const struct lb_backend *picked, struct lb_select_dry_run *p)
{
	enum lb_balance_fallback how = sel->table.ops.fallback;
	bool varies = how == LB_BALANCE_BY_TURN || how == LB_BALANCE_BY_LOAD;

	for (uint32_t i = 0; i < sel->pool->count; i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (b == picked ||
		    (varies && b->tier == picked->tier && select_can_take(sel, b, ask)))
			select_dry_run_add(p, b);
	}
}

void lb_select_foresee(struct lb_select *sel, struct lb_select_ask ask, bool later, uint64_t now_ms,
		       struct lb_select_dry_run *ret)
{
	struct lb_backend *own, *picked;

	ask.foresees = true;
	select_lock(sel);
	sel->search++;
	own = ask.sticky && !ask.ejected ? lb_select_sticky_backend(sel, &ask) : NULL;
	picked = own ? NULL : select_pick_on_trial(sel, &ask, later, now_ms);
	*ret = (struct lb_select_dry_run){.sticky = own};
	if (own && select_has_capacity(sel, own))
		select_dry_run_add(ret, own);
	if (picked)
		select_dry_run_add_all(sel, &ask, picked, ret);
	ret->full = !ret->count && select_is_worth_waiting(sel, &ask);
	select_unlock(sel);
}

void lb_select_dry_run_fini(struct lb_select_dry_run *p)
{
	for (uint32_t i = 0; i < LB_SELECT_DRY_RUN_MAX; i++)
		lb_pool_put(&p->backends[i]);
}
