/* SPDX-License-Identifier: MIT */
/*
 * The table of a rule, and the changes of its backends. A change builds the new table without the
 * pool's lock, and takes it only to put the set and the table in place: tables name backends by
 * their index in the set, so both change together.
 */
#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/random.h>

#include "backend/balance/select_internal.h"
#include "base/cleanup.h"

const struct lb_balance_ops *const lb_balance_methods[LB_BALANCE_MAX_] = {
#define LB_BALANCE_METHOD(symbol, name, help) [LB_BALANCE_##symbol] = &lb_balance_##name,
#include "config/balance.def"
#undef LB_BALANCE_METHOD
};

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

/* The tier of the backend at <index> of <set>. */
static uint32_t select_tier_at(const struct lb_balance_set *set, uint32_t index,
			       enum lb_backups backups)
{
	const struct lb_backend *b = set->backends[index];

	if (!b->backup)
		return 0;
	if (backups == LB_BACKUPS_FIRST)
		return 1 + index;
	return b->rank ? b->rank + b->config->backup : 1;
}

/* Builds the table of the tier that serves. Returns 0, or -errno with <t> unset. */
static int select_build(struct select_table *t, const struct lb_balance_set *set,
			enum lb_balance balance, enum lb_backups backups)
{
	const struct lb_balance_ops *ops = lb_balance_methods[balance];
	LB_AUTO_FREE uint32_t *weights = calloc(set->count + 1, sizeof(*weights));
	struct select_table fresh = {
		.ops = *ops, .balance = balance, .backups = backups, .tier = LB_SELECT_NO_TIER};
	int err;

	if (!weights)
		return -ENOMEM;
	for (uint32_t i = 0; i < set->count; i++)
		if (select_could_serve(set->backends[i]))
			fresh.tier = MIN(fresh.tier, select_tier_at(set, i, backups));
	for (uint32_t i = 0; i < set->count; i++)
		if (select_could_serve(set->backends[i]) &&
		    select_tier_at(set, i, backups) == fresh.tier)
			weights[i] = set->backends[i]->weight;
	err = ops->build ? ops->build(&fresh.data, set, weights) : 0;
	if (err)
		return err;
	fresh.weights = LB_TAKE_PTR(weights);
	*t = fresh;
	return 0;
}

/*
 * Gives the backends their tiers in the new table. The kernel's program gets its picks only later,
 * so it is told here which backends stand by: it never serves an old tier beside the new one.
 */
static void select_assign_tiers(struct lb_select *sel, uint32_t served_before)
{
	const struct lb_balance_set set = {sel->pool->backends, sel->pool->count};

	for (uint32_t i = 0; i < set.count; i++) {
		struct lb_backend *b = set.backends[i];
		bool stood_by = b->tier > served_before;

		b->tier = select_tier_at(&set, i, sel->table.backups);
		if (select_stands_by(sel, b) != stood_by)
			lb_select_publish(sel, b);
	}
}

/* Returns the previous table, to be freed once the lock is released. */
static struct select_table select_install(struct lb_select *sel, const struct select_table *t)
{
	struct select_table old = sel->table;

	sel->table = *t;
	sel->stale = sel->blind = false;
	sel->state.backends = sel->pool->backends;
	select_assign_tiers(sel, old.tier);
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
	err = select_build(&t, &set, balance, sel->backups);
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

/* --- changes of the backends ------------------------------------------------------------------ */

/* The caller holds <changing>. */
static int select_rebuild(struct lb_select *sel)
{
	const struct lb_balance_set set = {sel->pool->backends, sel->pool->count};
	struct select_table fresh, old;
	int err = select_build(&fresh, &set, sel->table.balance, sel->table.backups);

	if (err)
		return err;
	select_lock(sel);
	old = select_install(sel, &fresh);
	lb_select_serve_queue(sel);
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
	if (select_is_eligible(b) && b->tier < sel->table.tier)
		sel->blind = true;
}

/* The caller holds both locks. */
static void select_mark(struct lb_select *sel, struct lb_backend *b, uint8_t bit, bool on)
{
	if (on)
		__atomic_fetch_or(&b->out, bit, __ATOMIC_RELAXED);
	else
		__atomic_fetch_and(&b->out, (uint8_t)~bit, __ATOMIC_RELAXED);
	if (!on && bit & LB_BACKEND_DOWN)
		b->doubted_ms = 0;
	lb_causes_follow(b);
	lb_select_publish(sel, b);
	select_outdate(sel, b);
}

void lb_select_mark_only(struct lb_select *sel, struct lb_backend *b, uint8_t bit, bool on)
{
	pthread_mutex_lock(&sel->changing);
	select_lock(sel);
	select_mark(sel, b, bit, on);
	select_unlock(sel);
	pthread_mutex_unlock(&sel->changing);
}

void lb_select_await_only(struct lb_select *sel, struct lb_backend *b)
{
	__atomic_store_n(&b->found_down, false, __ATOMIC_RELAXED);
	__atomic_store_n(&b->awaited, true, __ATOMIC_RELEASE);
	lb_select_mark_only(sel, b, LB_BACKEND_DOWN, true);
}

void lb_select_eject_only(struct lb_select *sel, struct lb_backend *b, bool on,
			  enum lb_probation probation)
{
	pthread_mutex_lock(&sel->changing);
	select_lock(sel);
	lb_backend_set_probation(b, probation);
	select_mark(sel, b, LB_BACKEND_EJECTED, on);
	select_unlock(sel);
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
		if (__atomic_fetch_and(&b->out, (uint8_t)~LB_BACKEND_LEFT, __ATOMIC_RELAXED))
			lb_causes_follow(b);
	}
	for (uint32_t i = 0; i < old->count; i++) {
		struct lb_backend *b = old->backends[i];

		if (lb_balance_set_has(&set, b))
			continue;
		__atomic_fetch_or(&b->out, LB_BACKEND_LEFT, __ATOMIC_RELAXED);
		lb_causes_follow(b);
		lb_list_append(&pool->left, &b->node);
	}
	lb_select_publish_all(sel);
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
	lb_select_publish_all(sel);
	select_unlock(sel);
	err = select_build(&table, &set, balance, sel->backups);
	if (err)
		return err;
	select_lock(sel);
	old = (struct lb_balance_set){sel->pool->backends, sel->pool->count};
	select_replace_set(sel, &old, LB_TAKE_PTR(fresh), count);
	old_table = select_install(sel, &table);
	lb_select_serve_queue(sel);
	select_unlock(sel);
	select_table_free(&old_table);
	select_notify_observer(sel);
	/* The kernel's program keeps the backends that have left until it has the new ones. */
	for (uint32_t i = 0; i < old.count; i++) {
		struct lb_backend *b = old.backends[i];

		select_lock(sel);
		lb_select_publish(sel, b);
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

void lb_select_set_backups(struct lb_select *sel, enum lb_backups backups)
{
	pthread_mutex_lock(&sel->changing);
	sel->backups = backups;
	pthread_mutex_unlock(&sel->changing);
}

void lb_select_observe(struct lb_select *sel, struct lb_select_observer *o)
{
	pthread_mutex_lock(&sel->changing);
	sel->observer = o;
	select_notify_observer(sel);
	pthread_mutex_unlock(&sel->changing);
}
