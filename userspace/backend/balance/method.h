/* SPDX-License-Identifier: MIT */
/*
 * What a balancing method implements. A method only says which backend is next. Connection limits,
 * backups, retries and the queue are the same for all methods and live in select.c.
 *
 * A method is one file of this folder and one line of config/balance.def. It also says how the
 * kernel selects for it on the path `nat`: see <in_kernel>.
 */
#ifndef LB_BALANCE_METHOD_H
#define LB_BALANCE_METHOD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/nat_rule.h>

#include "backend/pool.h"
#include "config/config.h"

/* The index that a table answers with when no backend is in service. */
#define LB_SELECT_NONE UINT32_MAX

/* The backends of a rule. The array lives longer than a table that was built for it. */
struct lb_balance_set {
	struct lb_backend *const *backends;
	uint32_t count;
};

/* Whether <b> is in <set>, which is the latest set of its pool. */
static inline bool lb_balance_set_has(const struct lb_balance_set *set, const struct lb_backend *b)
{
	return b->index < set->count && set->backends[b->index] == b;
}

/* What a rule remembers from one connection to the next, whatever its table is. */
struct lb_balance_state {
	struct lb_backend *const *backends; /* the set that the table was built for */
	uint64_t turn;                      /* number of connections placed so far */
	uint64_t random;                    /* for lb_random_next() */
};

/* Which backend with capacity takes a connection when the one that next() named cannot. */
enum lb_balance_fallback {
	LB_BALANCE_BY_TURN = 0, /* the backends take turns by weight */
	LB_BALANCE_BY_LOAD,     /* lb_balance_less_busy() */
	LB_BALANCE_BY_CLIENT,   /* a client gets the same backend on every node */
	LB_BALANCE_BY_ORDER,    /* the first one in the order of the configuration */
};

/* How the kernel's program selects among a method's picks. All zero: it cannot. */
struct lb_balance_in_kernel {
	bool runs;
	enum lb_nat_method method;
};
#define LB_BALANCE_IN_KERNEL(how) .in_kernel = {.runs = true, .method = (how)}

/*
 * build() runs without a lock, while connections still use the previous table. The other operations
 * run under the rule's lock, next() for every connection: they must not allocate or wait.
 */
struct lb_balance_ops {
	/*
	 * Makes the table that next() reads: one allocation, which its caller frees with free().
	 * <weights> has one entry for each backend of <set>; a backend with weight 0 is not in
	 * service and must not be picked. NULL: the method has no table. Returns 0 or -errno.
	 */
	int (*build)(void **table, const struct lb_balance_set *set, const uint32_t *weights);
	/*
	 * Returns the next backend, which may be full, or NULL when none is in service. <source> is
	 * a hash of the client's address. <attempt> is 0, or counts up to <attempts> - 1 while the
	 * backends named before cannot take the connection.
	 */
	struct lb_backend *(*next)(const void *table, struct lb_balance_state *state,
				   uint64_t source, uint32_t attempt);
	/*
	 * The number of connections, the weight or the turn of <b> has changed; <b> may be missing
	 * from the table. NULL: those of any backend may have changed since build() read them.
	 * The operation is NULL for a method that does not depend on them.
	 */
	void (*changed)(void *table, struct lb_backend *b);
	/*
	 * Returns the *count indexes of the set among which next() selects, so that the kernel's
	 * program can do the same. NULL: the method considers each backend in service once.
	 */
	const uint32_t *(*picks)(const void *table, uint32_t *count);
	/*
	 * LB_BALANCE_IN_KERNEL(), with the way in which the program comes to the same backend as
	 * next(). Without it, the daemon accepts the rule's clients and reports LB_WHY_BALANCE.
	 */
	struct lb_balance_in_kernel in_kernel;
	uint32_t attempts; /* how often next() is asked before <fallback> decides; 0 means once */
	enum lb_balance_fallback fallback;
	/* next() goes by state->turn, so its picks do not advance lb_backend.turn. */
	bool has_own_turns;
};

#define LB_BALANCE_METHOD(symbol, name, help) extern const struct lb_balance_ops lb_balance_##name;
#include "config/balance.def"
#undef LB_BALANCE_METHOD
extern const struct lb_balance_ops *const lb_balance_methods[LB_BALANCE_MAX_];

static inline struct lb_backend *lb_balance_at(const struct lb_balance_state *state, uint32_t index)
{
	return index == LB_SELECT_NONE ? NULL : state->backends[index];
}

/*
 * Whether <a> with <active_a> connections has fewer for its weight than <b> with <active_b>, or as
 * many and an earlier turn.
 */
static inline bool lb_balance_is_less(const struct lb_backend *a, uint64_t active_a,
				      const struct lb_backend *b, uint64_t active_b)
{
	uint64_t of_a = active_a * b->weight, of_b = active_b * a->weight;

	return of_a != of_b ? of_a < of_b : a->turn < b->turn;
}

/* Compares the current numbers of connections like lb_balance_is_less(). */
static inline bool lb_balance_less_busy(const struct lb_backend *a, const struct lb_backend *b)
{
	return lb_balance_is_less(a, lb_backend_active(a), b, lb_backend_active(b));
}

#endif
