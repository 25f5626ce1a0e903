/* SPDX-License-Identifier: MIT */
/*
 * Decides which backend gets a connection. This file never looks at a descriptor, a session or a
 * clock. The methods (method.h) name a backend; limits, backups, retries and waiting clients are
 * handled here, the same for all methods.
 *
 * Each rule has one lock, that of its pool. It makes shares, connection counts and limits exact
 * across all workers. A pick holds it for some ten nanoseconds. A change of the backends builds the
 * new table without it, and takes it only to put the set and the table in place: tables name
 * backends by their index in the set, so both change together.
 */
#include "balance/select.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "balance/method.h"
#include "balance/queue.h"
#include "base/cleanup.h"
#include "base/hash.h"

/* Virtual time from one turn of a backend with weight 1 to its next turn. */
#define TURN 65536u
/* The search for a waiter that can use a free backend skips at most this many others. */
#define SKIPPED_MAX 64u
/* For so many backends, each search reads anew how many connections the kernel's program has. */
#define REREAD_MAX 8u
/* A bit of lb_nat_backend.out, beside those of enum lb_backend_out: the backend has no capacity. */
#define OUT_WITHOUT_SHARE (1u << 8)

const struct lb_balance_ops *const lb_balance_methods[LB_BALANCE_MAX_] = {
#define LB_BALANCE_METHOD(symbol, name, help) [LB_BALANCE_##symbol] = &lb_balance_##name,
#include "config/balance.def"
#undef LB_BALANCE_METHOD
};

/* The method in force, with what it has built for the pool's backends. */
struct select_table {
	struct lb_balance_ops ops; /* a copy, which saves a load for each connection */
	enum lb_balance balance;
	void *data;
	uint32_t *weights; /* what <data> was built from */
	bool backup;       /* no other backend is eligible, so the table holds the backups */
	bool empty;        /* no backend at all is eligible */
};

struct lb_select {
	struct lb_pool *pool;
	pthread_mutex_t changing; /* one change at a time; taken before the pool's lock */
	struct lb_select_observer *observer; /* under <changing>; may be NULL */
	bool stale, blind; /* under <changing>: lb_select_rebalance(), lb_select_is_blind() */
	/* The pool's lock protects the rest. */
	struct select_table table;
	struct lb_select_queue queue;
	struct lb_balance_state state;
	uint64_t clock;           /* virtual time, see select_take_turn() */
	struct lb_limits *limits; /* NULL: this node does not share its limits */
	/*
	 * Connections that found backends full: since the last select_look(), and in the time
	 * before.
	 */
	uint32_t refused, refused_before;
	struct lb_limits_holder holder;
	uint64_t search; /* number of the current search for a backend, see lb_backend.full_in */
	bool has_nat;    /* a backend has had an entry that it shares with the kernel's program */
	uint32_t reread; /* index of the backend that select_reread() looks at next */
	uint8_t *queued; /* lb_nat_rule.queued, or NULL */
};

static void select_lock(struct lb_select *sel)
{
	pthread_mutex_lock(&sel->pool->lock);
}

static void select_unlock(struct lb_select *sel)
{
	pthread_mutex_unlock(&sel->pool->lock);
}

/* --- tables ----------------------------------------------------------------------------------- */

/* Whether <b> could be picked as a member of the set. It may still be marked as having left. */
static bool select_could_serve(const struct lb_backend *b)
{
	uint8_t out = __atomic_load_n(&b->out, __ATOMIC_RELAXED);

	return !(out & ~(uint8_t)LB_BACKEND_LEFT) && b->weight;
}

static void select_table_free(const struct select_table *t)
{
	free(t->data);
	free(t->weights);
}

/* Backups are in service only while no other backend is. Returns 0, or -errno with <t> unset. */
static int select_build(struct select_table *t, const struct lb_balance_set *set,
			enum lb_balance balance)
{
	const struct lb_balance_ops *ops = lb_balance_methods[balance];
	LB_AUTO_FREE uint32_t *weights = calloc(set->count + 1, sizeof(*weights));
	struct select_table fresh = {
		.ops = *ops, .balance = balance, .backup = true, .empty = true};
	int err;

	if (!weights)
		return -ENOMEM;
	for (uint32_t i = 0; i < set->count; i++)
		if (select_could_serve(set->backends[i]) && !set->backends[i]->backup)
			fresh.backup = false;
	for (uint32_t i = 0; i < set->count; i++) {
		if (!select_could_serve(set->backends[i]) ||
		    set->backends[i]->backup != fresh.backup)
			continue;
		weights[i] = set->backends[i]->weight;
		fresh.empty = false;
	}
	err = ops->build ? ops->build(&fresh.data, set, weights) : 0;
	if (err)
		return err;
	fresh.weights = LB_TAKE_PTR(weights);
	*t = fresh;
	return 0;
}

static void select_changed(struct lb_select *sel, struct lb_backend *b)
{
	if (sel->table.ops.changed)
		sel->table.ops.changed(sel->table.data, b);
}

/* Returns the previous table, to be freed once the lock is released. */
static struct select_table select_install(struct lb_select *sel, const struct select_table *t)
{
	struct select_table old = sel->table;

	sel->table = *t;
	sel->stale = sel->blind = false;
	sel->state.backends = sel->pool->backends;
	select_changed(sel, NULL);
	return old;
}

/* The caller holds <changing>, but not the pool's lock. */
static void select_notify_observer(struct lb_select *sel)
{
	const struct lb_balance_set set = {sel->pool->backends, sel->pool->count};
	const struct select_table *t = &sel->table;
	struct lb_select_view view = {.method = &t->ops, .set = &set, .weights = t->weights};

	if (!sel->observer)
		return;
	if (t->ops.picks)
		view.picks = t->ops.picks(t->data, &view.picks_count);
	sel->observer->changed(sel->observer, &view);
}

int lb_select_new(struct lb_select **ret, struct lb_pool *pool, enum lb_balance balance)
{
	LB_AUTO_FREE struct lb_select *sel = calloc(1, sizeof(*sel));
	const struct lb_balance_set set = {pool->backends, pool->count};
	struct select_table t;
	int err;

	if (!sel)
		return -ENOMEM;
	err = select_build(&t, &set, balance);
	if (err)
		return err;
	sel->pool = pool;
	/* A random seed keeps several load balancers from making the same choices. */
	if (getrandom(&sel->state.random, sizeof(sel->state.random), 0) !=
	    sizeof(sel->state.random))
		sel->state.random = 0;
	sel->state.random |= 1; /* xorshift never leaves 0 */
	pthread_mutex_init(&sel->changing, NULL);
	lb_select_queue_init(&sel->queue);
	select_install(sel, &t);
	*ret = LB_TAKE_PTR(sel);
	return 0;
}

void lb_select_free(struct lb_select **sel)
{
	if (!*sel)
		return;
	lb_select_share(*sel, NULL, NULL);
	pthread_mutex_destroy(&(*sel)->changing);
	select_table_free(&(*sel)->table);
	lb_select_queue_fini(&(*sel)->queue);
	free(*sel);
	*sel = NULL;
}

/* --- picks, all under the lock ---------------------------------------------------------------- */

static uint32_t select_limit(const struct lb_select *sel, const struct lb_backend *b)
{
	if (!sel->limits)
		return b->limit;
	return b->shared ? b->share : lb_limits_own(sel->limits, b->limit);
}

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

static bool select_is_eligible(const struct lb_backend *b)
{
	return lb_backend_is_eligible(b) && b->weight;
}

/* Whether <ask> accepts <b>, which may be full. */
static bool select_suits(const struct lb_backend *b, const struct lb_select_ask *ask)
{
	if (!select_is_eligible(b))
		return false;
	for (size_t i = 0; i < ask->tried_count; i++)
		if (ask->tried[i] == b->id)
			return false;
	return true;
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
	return lb_hash_mix(source ^ a->identity) > lb_hash_mix(source ^ b->identity);
}

/*
 * Inlined, so that each order gets a loop of its own without a call for each backend. <before>
 * NULL: the order of the set.
 */
__attribute__((always_inline)) static inline struct lb_backend *select_first(
	const struct lb_select *sel, bool backup, const struct lb_select_ask *ask,
	bool (*before)(const struct lb_backend *a, const struct lb_backend *b, uint64_t source))
{
	struct lb_backend *best = NULL;

	for (uint32_t i = 0; i < sel->pool->count && (before || !best); i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (b->backup == backup && select_can_take(sel, b, ask) &&
		    (!best || before(b, best, ask->source)))
			best = b;
	}
	return best;
}

/*
 * Used when the method's own pick is full or was tried already. The cost is bounded by the size of
 * the pool.
 */
static struct lb_backend *select_other(struct lb_select *sel, bool backup,
				       const struct lb_select_ask *ask)
{
	for (uint32_t attempt = 1; attempt < sel->table.ops.attempts; attempt++) {
		struct lb_backend *b = select_next(sel, ask, attempt);

		if (b && b->backup == backup && select_can_take(sel, b, ask))
			return b;
	}
	switch (sel->table.ops.fallback) {
	case LB_BALANCE_BY_LOAD:
		return select_first(sel, backup, ask, select_by_load);
	case LB_BALANCE_BY_CLIENT:
		return select_first(sel, backup, ask, select_by_client);
	case LB_BALANCE_BY_ORDER:
		return select_first(sel, backup, ask, NULL);
	case LB_BALANCE_BY_TURN:
		break;
	}
	return select_first(sel, backup, ask, select_by_turn);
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

/*
 * Whether backups serve because no other backend is eligible. The table normally knows. It is
 * outdated until lb_select_rebalance() has succeeded, so this also checks the backends themselves.
 */
static bool select_needs_backups(const struct lb_select *sel)
{
	for (uint32_t i = 0; i < sel->pool->count && !sel->table.backup; i++)
		if (!sel->pool->backends[i]->backup && select_is_eligible(sel->pool->backends[i]))
			return false;
	return true;
}

/* Whether a backend that <ask> accepts is full, among the backups or among the others. */
static bool select_finds_full(const struct lb_select *sel, bool backup,
			      const struct lb_select_ask *ask)
{
	for (uint32_t i = 0; i < sel->pool->count; i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (b->backup == backup && select_suits(b, ask) && !select_has_capacity(sel, b))
			return true;
	}
	return false;
}

/* Whether a backup may serve <ask> when the other backends cannot. */
static bool select_allows_backup(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	return ask->backups == LB_SELECT_BACKUPS_ONLY || select_needs_backups(sel) ||
	       (ask->backups == LB_SELECT_BACKUPS_WHEN_FULL && select_finds_full(sel, false, ask));
}

static struct lb_backend *select_pick(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *first = select_next(sel, ask, 0), *b = first;
	bool only_backups = ask->backups == LB_SELECT_BACKUPS_ONLY;

	if (first && (!select_can_take(sel, first, ask) || (only_backups && !first->backup)))
		b = select_other(sel, only_backups || sel->table.backup, ask);
	if (first && !b && !sel->table.backup && select_allows_backup(sel, ask))
		b = select_other(sel, true, ask);
	if (b && (b != first || !sel->table.ops.has_own_turns))
		select_take_turn(sel, b);
	return b;
}

/* Returns the backend of lb_select_ask.selected, or NULL if the connection is not to have it. */
static struct lb_backend *select_honour(struct lb_select *sel, const struct lb_select_ask *ask)
{
	struct lb_backend *b = NULL, *own;

	for (uint32_t i = 0; i < sel->pool->count && !b; i++)
		if (sel->pool->backends[i]->id == ask->selected)
			b = sel->pool->backends[i];
	if (!b || b->backup != sel->table.backup || !select_can_take(sel, b, ask))
		return NULL;
	/* The program did not count the clients that were on their way to the daemon. */
	own = sel->table.ops.fallback == LB_BALANCE_BY_LOAD ? select_next(sel, ask, 0) : NULL;
	return own && lb_balance_less_busy(own, b) ? NULL : b;
}

static struct lb_backend *select_take(struct lb_select *sel, const struct lb_select_ask *ask)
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

/* After select_take() found nothing: whether a backend may have capacity for <ask> later. */
static bool select_is_worth_waiting(const struct lb_select *sel, const struct lb_select_ask *ask)
{
	return (ask->backups != LB_SELECT_BACKUPS_ONLY && select_finds_full(sel, false, ask)) ||
	       (select_allows_backup(sel, ask) && select_finds_full(sel, true, ask));
}

/*
 * Takes a backend for the next waiter that can use one. Waiters that have tried the free backends
 * are skipped. When a waiter that accepts every backend gets none, there is none for the others.
 */
static struct lb_waiter *select_next_waiter(struct lb_select *sel)
{
	struct lb_waiter *w = lb_select_queue_next(&sel->queue, NULL);

	for (uint32_t skipped = 0; w && skipped < SKIPPED_MAX; skipped++) {
		w->backend = select_take(sel, &w->ask);
		if (w->backend)
			return w;
		if (!w->ask.tried_count && w->ask.backups != LB_SELECT_BACKUPS_ONLY)
			return NULL;
		w = lb_select_queue_next(&sel->queue, w);
	}
	return NULL;
}

/*
 * Tells the kernel's program whether clients wait. The caller looks for capacity afterwards: either
 * it sees that a connection of the program has ended, or the program sees that a client waits.
 */
static void select_publish_queue(struct lb_select *sel)
{
	if (!sel->queued)
		return;
	__atomic_store_n(sel->queued, sel->queue.count > 0, __ATOMIC_SEQ_CST);
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
}

/* Called whenever a backend may have got capacity. */
static void select_serve_queue(struct lb_select *sel)
{
	struct lb_waiter *w;

	while ((w = select_next_waiter(sel))) {
		lb_select_queue_serve(&sel->queue, w);
		select_publish_queue(sel);
		w->state = LB_WAITER_GRANTED;
		lb_wakeup_queue_add(w->wakeups, w);
	}
}

/* --- what the kernel's program knows of backends ---------------------------------------------- */

/* Under the lock, after each change of the members of <b> that this function reads. */
static void select_publish(const struct lb_select *sel, const struct lb_backend *b)
{
	uint32_t out = __atomic_load_n(&b->out, __ATOMIC_RELAXED);
	uint32_t limit = b->limit ? select_limit(sel, b) : 0;

	if (!b->nat)
		return;
	/* This node may have no share of the limit. But a limit of 0 means that there is none. */
	if (b->limit && !limit) {
		out |= OUT_WITHOUT_SHARE;
		limit = 1;
	}
	__atomic_store_n(&b->nat->out, out, __ATOMIC_RELAXED);
	__atomic_store_n(&b->nat->limit, limit, __ATOMIC_RELAXED);
	/*
	 * The program reads both after it has counted a connection. So a connection that it began
	 * by the old values is in <flows> from here on.
	 */
	__atomic_thread_fence(__ATOMIC_SEQ_CST);
}

static void select_publish_all(const struct lb_select *sel)
{
	for (uint32_t i = 0; i < sel->pool->count && sel->has_nat; i++)
		select_publish(sel, sel->pool->backends[i]);
}

/* --- changes of the backends ------------------------------------------------------------------ */

/* The caller holds <changing>. */
static int select_rebuild(struct lb_select *sel)
{
	const struct lb_balance_set set = {sel->pool->backends, sel->pool->count};
	struct select_table fresh, old;
	int err = select_build(&fresh, &set, sel->table.balance);

	if (err)
		return err;
	select_lock(sel);
	old = select_install(sel, &fresh);
	select_serve_queue(sel);
	select_unlock(sel);
	select_table_free(&old);
	select_notify_observer(sel);
	return 0;
}

int lb_select_rebalance(struct lb_select *sel)
{
	int err;

	pthread_mutex_lock(&sel->changing);
	err = sel->stale ? select_rebuild(sel) : 0;
	pthread_mutex_unlock(&sel->changing);
	return err;
}

bool lb_select_is_blind(struct lb_select *sel)
{
	bool blind;

	pthread_mutex_lock(&sel->changing);
	blind = sel->blind;
	pthread_mutex_unlock(&sel->changing);
	return blind;
}

/* Notes that the table does not know the latest change of <b>. The caller holds <changing>. */
static void select_outdate(struct lb_select *sel, const struct lb_backend *b)
{
	sel->stale = true;
	if (select_is_eligible(b) && (sel->table.empty || (sel->table.backup && !b->backup)))
		sel->blind = true;
}

void lb_select_mark_only(struct lb_select *sel, struct lb_backend *b, uint8_t bit, bool on)
{
	pthread_mutex_lock(&sel->changing);
	select_lock(sel);
	if (on)
		__atomic_fetch_or(&b->out, bit, __ATOMIC_RELAXED);
	else
		__atomic_fetch_and(&b->out, (uint8_t)~bit, __ATOMIC_RELAXED);
	select_publish(sel, b);
	select_unlock(sel);
	select_outdate(sel, b);
	pthread_mutex_unlock(&sel->changing);
}

void lb_select_weigh_only(struct lb_select *sel, struct lb_backend *b, uint32_t weight)
{
	pthread_mutex_lock(&sel->changing);
	select_lock(sel);
	b->weight = weight;
	select_changed(sel, b);
	select_unlock(sel);
	select_outdate(sel, b);
	pthread_mutex_unlock(&sel->changing);
}

int lb_select_mark(struct lb_select *sel, struct lb_backend *b, uint8_t bit, bool on)
{
	lb_select_mark_only(sel, b, bit, on);
	return lb_select_rebalance(sel);
}

/*
 * Makes <fresh> the set of the pool. Backends that are only in <old>, the previous set, have left.
 * The caller holds both locks.
 */
static void select_replace_set(struct lb_select *sel, const struct lb_balance_set *old,
			       struct lb_backend **fresh, uint32_t count)
{
	const struct lb_balance_set set = {fresh, count};
	struct lb_pool *pool = sel->pool;

	pool->backends = fresh;
	pool->count = count;
	for (uint32_t i = 0; i < count; i++) {
		struct lb_backend *b = fresh[i];

		b->index = i;
		b->holders++;
		lb_list_remove(&b->node); /* from pool->left, if it had left */
		__atomic_fetch_and(&b->out, (uint8_t)~LB_BACKEND_LEFT, __ATOMIC_RELAXED);
	}
	for (uint32_t i = 0; i < old->count; i++) {
		struct lb_backend *b = old->backends[i];

		if (lb_balance_set_has(&set, b))
			continue;
		__atomic_fetch_or(&b->out, LB_BACKEND_LEFT, __ATOMIC_RELAXED);
		lb_list_append(&pool->left, &b->node);
	}
	select_publish_all(sel);
}

/* The caller holds <changing>. */
static int select_change(struct lb_select *sel, struct lb_backend *const *backends, uint32_t count,
			 enum lb_balance balance)
{
	LB_AUTO_FREE struct lb_backend **fresh = calloc(count + 1, sizeof(struct lb_backend *));
	const struct lb_balance_set set = {fresh, count};
	struct select_table table, old_table;
	struct lb_balance_set old;
	int err;

	if (!fresh)
		return -ENOMEM;
	for (uint32_t i = 0; i < count; i++)
		fresh[i] = backends[i];
	/* lb_pool_settle() may have changed limits, or let a backend drain. */
	select_lock(sel);
	select_publish_all(sel);
	select_unlock(sel);
	err = select_build(&table, &set, balance);
	if (err)
		return err;
	select_lock(sel);
	old = (struct lb_balance_set){sel->pool->backends, sel->pool->count};
	select_replace_set(sel, &old, LB_TAKE_PTR(fresh), count);
	old_table = select_install(sel, &table);
	select_serve_queue(sel);
	select_unlock(sel);
	select_table_free(&old_table);
	select_notify_observer(sel);
	/* The kernel's program keeps the backends that have left until it has the new ones. */
	for (uint32_t i = 0; i < old.count; i++) {
		struct lb_backend *b = old.backends[i];

		select_lock(sel);
		select_publish(sel, b);
		select_unlock(sel);
		lb_pool_put(&b);
	}
	free((void *)old.backends);
	return 0;
}

int lb_select_change(struct lb_select *sel, struct lb_backend *const *backends, uint32_t count,
		     enum lb_balance balance)
{
	int err;

	pthread_mutex_lock(&sel->changing);
	err = select_change(sel, backends, count, balance);
	pthread_mutex_unlock(&sel->changing);
	return err;
}

/* --- limits that several nodes share ---------------------------------------------------------- */

/*
 * cluster/limits calls select_look() and select_use() while it holds its own lock. So the pool's
 * lock is always taken after the lock of cluster/limits.
 */

static struct lb_select *select_of(struct lb_limits_holder *h)
{
	return lb_container_of(h, struct lb_select, holder);
}

/*
 * Starts to share the limit of <b> with other nodes once half of this node's part is in use. Other
 * nodes may have started earlier.
 */
static void select_follow(struct lb_select *sel, struct lb_backend *b, struct lb_limits *l,
			  uint64_t now_us)
{
	struct lb_share_label label = {.kind = LB_SHARE_BACKEND_CONNECTIONS,
				       .port = lb_addr_port(&b->addr)};
	struct lb_share_ask ask = {.limit.most = b->limit, .label = &label};
	bool near = sel->refused_before || lb_backend_active(b) * 2 >= lb_limits_own(l, b->limit);

	memcpy(label.rule, sel->holder.rule, sizeof(label.rule));
	lb_addr_to_bytes(&b->addr, label.addr);
	ask.key = lb_share_key(&label);
	b->shared = lb_limits_follow(l, &ask, near, now_us) && b->shared;
}

static void select_look(struct lb_limits_holder *h, struct lb_limits *l, bool strangers,
			uint64_t now_us)
{
	struct lb_select *sel = select_of(h);

	select_lock(sel);
	sel->refused_before = sel->refused > sel->queue.count ? sel->refused : sel->queue.count;
	sel->refused = 0;
	for (uint32_t i = 0; i < sel->pool->count; i++)
		if (sel->pool->backends[i]->limit)
			select_follow(sel, sel->pool->backends[i], l, now_us);
	select_publish_all(sel); /* the number of nodes may have changed, too */
	select_unlock(sel);
}

/* The interface of a link-local address is not compared: each node has its own. */
static bool select_has_address(const struct lb_backend *b, const struct lb_share_label *label)
{
	uint8_t addr[sizeof(label->addr)];

	lb_addr_to_bytes(&b->addr, addr);
	return !memcmp(addr, label->addr, sizeof(addr)) && lb_addr_port(&b->addr) == label->port;
}

static void select_use(struct lb_limits_holder *h, const struct lb_share_label *label, uint32_t max,
		       struct lb_share_use *ret)
{
	struct lb_select *sel = select_of(h);

	select_lock(sel);
	for (uint32_t i = 0; i < sel->pool->count; i++) {
		struct lb_backend *b = sel->pool->backends[i];

		if (!select_has_address(b, label))
			continue;
		b->shared = true;
		b->share = max;
		select_publish(sel, b);
		ret->most = b->limit;
		ret->used += (uint32_t)lb_backend_active(b);
	}
	/* Backends that have left the set may still have connections. */
	lb_list_for_each (node, &sel->pool->left) {
		const struct lb_backend *b = lb_container_of(node, struct lb_backend, node);

		ret->used += select_has_address(b, label) ? (uint32_t)lb_backend_active(b) : 0;
	}
	if (ret->most && sel->pool->count)
		ret->wanted = (sel->refused_before + sel->pool->count - 1) / sel->pool->count;
	select_serve_queue(sel);
	select_unlock(sel);
}

void lb_select_share(struct lb_select *sel, struct lb_limits *limits, const char *rule)
{
	struct lb_limits *before = sel->limits;

	if (limits == before)
		return;
	if (before)
		lb_limits_remove_holder(before, &sel->holder);
	select_lock(sel);
	sel->limits = limits;
	for (uint32_t i = 0; i < sel->pool->count; i++)
		sel->pool->backends[i]->shared = false;
	select_publish_all(sel);
	select_serve_queue(sel);
	select_unlock(sel);
	if (!limits)
		return;
	sel->holder = (struct lb_limits_holder){
		.kind = LB_SHARE_BACKEND_CONNECTIONS, .use = select_use, .look = select_look};
	/* The schema keeps a rule's name below this size. */
	(void)snprintf(sel->holder.rule, sizeof(sel->holder.rule), "%s", rule);
	lb_limits_add_holder(limits, &sel->holder);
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

bool lb_select_serves_backups(struct lb_select *sel)
{
	bool serves;

	select_lock(sel);
	serves = select_needs_backups(sel);
	select_unlock(sel);
	return serves;
}

int lb_select_wait(struct lb_select *sel, struct lb_waiter *w, uint32_t max)
{
	int err = -ENOSPC;

	select_lock(sel);
	if (sel->queue.count < max)
		err = lb_select_queue_add(&sel->queue, w);
	if (!err) {
		w->state = LB_WAITER_QUEUED;
		select_publish_queue(sel);
		/* A backend may have got capacity since the worker asked. */
		select_serve_queue(sel);
	}
	select_unlock(sel);
	return err;
}

void lb_select_forget_tried(struct lb_select *sel, struct lb_waiter *w)
{
	select_lock(sel);
	if (w->state == LB_WAITER_QUEUED) {
		w->ask.tried_count = 0;
		select_serve_queue(sel);
	}
	select_unlock(sel);
}

struct lb_backend *lb_select_leave(struct lb_select *sel, struct lb_waiter *w)
{
	struct lb_backend *b = NULL;

	select_lock(sel);
	if (w->state == LB_WAITER_QUEUED) {
		lb_select_queue_remove(&sel->queue, w);
		select_publish_queue(sel);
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
	select_serve_queue(sel);
	select_unlock(sel);
	if (last)
		lb_pool_free_backend(b);
}

/* --- the path `nat` --------------------------------------------------------------------------- */

void lb_select_set_nat(struct lb_select *sel, struct lb_backend *b, struct lb_nat_backend *nat)
{
	select_lock(sel);
	if (nat)
		__atomic_store_n(&nat->used, (uint32_t)b->active, __ATOMIC_RELAXED);
	__atomic_store_n(&b->nat, nat, __ATOMIC_RELEASE);
	sel->has_nat |= nat != NULL;
	select_publish(sel, b);
	select_changed(sel, b);
	select_unlock(sel);
}

void lb_select_observe(struct lb_select *sel, struct lb_select_observer *o)
{
	pthread_mutex_lock(&sel->changing);
	sel->observer = o;
	select_notify_observer(sel);
	pthread_mutex_unlock(&sel->changing);
}

void lb_select_share_queue(struct lb_select *sel, uint8_t *queued)
{
	select_lock(sel);
	if (sel->queued)
		__atomic_store_n(sel->queued, 0, __ATOMIC_RELAXED);
	sel->queued = queued;
	select_publish_queue(sel);
	select_serve_queue(sel);
	select_unlock(sel);
}

void lb_select_look_again(struct lb_select *sel)
{
	select_lock(sel);
	select_serve_queue(sel);
	select_unlock(sel);
}
