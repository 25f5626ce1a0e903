/* SPDX-License-Identifier: MIT */
/*
 * What the files behind select.h share:
 *
 *   select.c           picks a backend for a connection, and serves the queue
 *   select_table.c     follows changes of the backends with a new table
 *   select_tier.c      tells which tier serves
 *   select_cluster.c   shares the backends' limits with other nodes
 *   select_nat.c       tells the kernel's program about backends and the queue
 *
 * Each rule has one lock, that of its pool. It makes shares, connection counts and limits exact
 * across all workers. A pick holds it for some ten nanoseconds.
 */
#ifndef LB_BALANCE_SELECT_INTERNAL_H
#define LB_BALANCE_SELECT_INTERNAL_H

#include <pthread.h>

#include "backend/balance/method.h"
#include "backend/balance/queue.h"
#include "backend/balance/select.h"
#include "base/unix_addr.h"

/* The method in force, with what it has built for the pool's backends. */
struct select_table {
	struct lb_balance_ops ops; /* a copy, which saves a load for each connection */
	enum lb_balance balance;
	void *data;
	uint32_t *weights; /* what <data> was built from */
	enum lb_backups backups;
	uint32_t tier; /* the one that the table holds; LB_SELECT_NO_TIER: it is empty */
};

/* How a rule treats its sticky clients. Rules that share a table may differ in this. */
struct select_sticky {
	bool shared;         /* `sticky.table` */
	bool keeps;          /* `on_down: keep` */
	bool leaves_backups; /* `on_up: reset_backups` */
	/*
	 * All clients are one, and health checks reset their connections. They are then tied to a
	 * backend that has connections: a failed connect does not move them, or two servers would
	 * serve.
	 */
	bool one_writer;
	bool is_checked; /* the rule has health checks */
};

struct lb_select {
	struct lb_pool *pool;
	pthread_mutex_t changing; /* one change at a time; taken before the pool's lock */
	struct lb_select_observer *observer; /* under <changing>; may be NULL */
	bool stale, blind;       /* under <changing>: lb_select_rebalance(), lb_select_is_blind() */
	enum lb_backups backups; /* under <changing>: for the next lb_select_change() */
	/* The pool's lock protects the rest. */
	struct select_table table;
	struct select_sticky sticky;
	struct lb_select_queue queue;
	struct lb_balance_state state;
	uint64_t family_turn[2];  /* replace state.turn for IPv4 and IPv6 clients with an origin */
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
	uint32_t holds;  /* atomic: calls of lb_select_hold() that are in force */
	uint8_t *queued; /* lb_nat_rule.queued, or NULL */
};

static inline void select_lock(struct lb_select *sel)
{
	pthread_mutex_lock(&sel->pool->lock);
}

static inline void select_unlock(struct lb_select *sel)
{
	pthread_mutex_unlock(&sel->pool->lock);
}

/* All that follows is called under the lock. */

static inline void select_changed(struct lb_select *sel, struct lb_backend *b)
{
	if (sel->table.ops.changed)
		sel->table.ops.changed(sel->table.data, b);
}

/* On each node, a unix socket is another server. */
static inline bool select_shares_limit(const struct lb_select *sel, const struct lb_backend *b)
{
	return sel->limits && b->limit && !lb_addr_is_unix(&b->addr);
}

static inline uint32_t select_limit(const struct lb_select *sel, const struct lb_backend *b)
{
	if (!select_shares_limit(sel, b))
		return b->limit;
	return b->shared ? b->share : lb_limits_own(sel->limits, b->limit);
}

static inline bool select_is_eligible(const struct lb_backend *b)
{
	return lb_backend_is_eligible(b) && b->weight;
}

/* Whether the address of the client allows it to have <b>: see lb_select_ask.origin. */
static inline bool select_is_reachable(const struct lb_backend *b, const struct lb_select_ask *ask)
{
	enum lb_origin_choice from = ask->origin ? lb_origin_foresee(ask->origin, b) : LB_FROM_OWN;

	if (from != LB_FROM_CLIENT)
		return from == LB_FROM_OWN;
	return ask->insists || lb_way_back_verdict(&b->way_back, ask->origin) == LB_WAY_BACK_OPEN;
}

/* Whether <b> waits behind the tier of the table. */
static inline bool select_stands_by(const struct lb_select *sel, const struct lb_backend *b)
{
	return b->tier > sel->table.tier;
}

/*
 * Returns the tier that serves. That is the tier of the table, which the kernel's program has too,
 * unless all its backends have gone out of service since the table was built.
 */
uint32_t lb_select_serving_tier(const struct lb_select *sel);

/* Called whenever a backend may have got capacity. */
void lb_select_serve_queue(struct lb_select *sel);

/* Tells the kernel's program the state and the limit of <b>. Call it after each change. */
void lb_select_publish(const struct lb_select *sel, const struct lb_backend *b);
void lb_select_publish_all(const struct lb_select *sel);
/*
 * Tells the kernel's program whether clients wait. The caller looks for capacity afterwards: either
 * it sees that a connection of the program has ended, or the program sees that a client waits.
 */
void lb_select_publish_queue(struct lb_select *sel);

/* Returns the backend that ask->sticky stays with, which may be full. NULL: it needs a new one. */
struct lb_backend *lb_select_sticky_backend(const struct lb_select *sel,
					    const struct lb_select_ask *ask);
/* Whether the further connections of ask->sticky stay with another server than <b>. */
bool lb_select_sticky_is_elsewhere(const struct lb_select *sel, const struct lb_select_ask *ask,
				   const struct lb_backend *b);
/* Whether ask->sticky must not get another backend, although its own has failed it. */
bool lb_select_sticky_is_tied(const struct lb_select *sel, const struct lb_select_ask *ask);

#endif
