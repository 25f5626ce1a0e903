/* SPDX-License-Identifier: MIT */
/*
 * Sends the updates of sticky clients (balance/sticky_update.h) to the heir as copies, and applies
 * the updates that arrive. Nodes know a table by its `sticky.table`, or else by the name of its
 * rule.
 */
#ifndef LB_COPIES_STICKY_H
#define LB_COPIES_STICKY_H

#include "backend/balance/sticky_update.h"
#include "flow/copy.h"
#include "rule/rule.h"

/* lb_sticky_copies_send() is to be called at this interval, and sends so many copies at most. */
#define LB_STICKY_COPIES_STEP_MS  100u
#define LB_STICKY_COPIES_PER_STEP 4096u

/* Any thread may call the functions. All members belong to sticky.c. */
struct lb_sticky_copies {
	struct lb_copy_sink *sink;
	uint64_t node;
	pthread_mutex_t lock; /* protects the rest, and is taken before that of a pool or table */
	struct lb_sticky_user
		*users; /* the rules with `sticky`, sorted by the name of their table */
	size_t count;
	size_t first; /* the user that comes first in the next step */
};

/* <node> is the id of this node. */
void lb_sticky_copies_init(struct lb_sticky_copies *c, struct lb_copy_sink *sink, uint64_t node);
void lb_sticky_copies_fini(struct lb_sticky_copies *c);
/*
 * Follows the tables of these rules, and no longer those of the last call. Returns 0, or -ENOMEM,
 * and follows none.
 */
int lb_sticky_copies_follow(struct lb_sticky_copies *c, const struct lb_rule *const *rules,
			    size_t count);

/* Returns false if there is no table. */
bool lb_sticky_copies_send(struct lb_sticky_copies *c, struct lb_sticky_time now);
/* The heir is new, or has lost its tables. */
void lb_sticky_copies_send_again(struct lb_sticky_copies *c);
/* Ignores a copy that is malformed, or for a table that this node lacks. */
void lb_sticky_copies_receive(struct lb_sticky_copies *c, const struct lb_copy *copy,
			      struct lb_sticky_time now);

#endif
