/* SPDX-License-Identifier: MIT */
/*
 * `max_connections` of a rule: the open connections of all its listeners and SNI routes, on every
 * path. Each connection holds one slot. Clients that find none may wait for one. With
 * `shared_limits`, the slot is also one of a limit that several rules have together.
 *
 * Every rule counts its connections, so a limit that a reload adds is exact at once. Without a
 * limit that costs two atomic additions for each connection, and no lock.
 *
 * Any thread may call these functions unless a comment says otherwise.
 */
#ifndef LB_LIMITS_RULE_LIMIT_H
#define LB_LIMITS_RULE_LIMIT_H

#include <lb/nat_rule.h>

#include "backend/balance/queue.h"
#include "cluster/limits.h"
#include "rule/limits/usage.h"

struct lb_rule_limit;

/* Makes the limits that <config> has, if any. Returns 0 or -ENOMEM. */
int lb_rule_limit_new(struct lb_rule_limit **ret, const struct lb_rule_config *config);
/* No client may wait any more. Does nothing if *l is NULL. */
void lb_rule_limit_free(struct lb_rule_limit **l);
/*
 * Changes the limits. Open connections stay, and waiting clients get the slots that are free.
 * Returns 0, or -ENOMEM if a new shared limit does not apply.
 */
int lb_rule_limit_set(struct lb_rule_limit *l, const struct lb_rule_config *config);
/*
 * Shares the limit with the rule <rule> of the other nodes. <limits> is NULL to apply it to this
 * node alone, and must otherwise live until the next call. One thread at a time.
 */
void lb_rule_limit_share(struct lb_rule_limit *l, struct lb_limits *limits, const char *rule);

/* --- slots. If <l> is NULL, nothing is counted. ----------------------------------------------- */

/* Takes a slot. False: none is free, or other clients wait for one. */
bool lb_rule_limit_take(struct lb_rule_limit *l);
/* Takes a slot for a connection that exists already, whatever the limit. */
void lb_rule_limit_adopt(struct lb_rule_limit *l);
void lb_rule_limit_release(struct lb_rule_limit *l);
/* Tells what lb_rule_limit_take() would find, and takes nothing. <l> is not NULL. */
struct lb_limit_usage lb_rule_limit_usage(struct lb_rule_limit *l);

/* --- the queue -------------------------------------------------------------------------------- */

/*
 * Puts <w>, with client and wakeups filled in, into the queue. It moves to its wakeup queue when it
 * has a slot. Returns 0, -ENOSPC if <max> clients wait already, or -ENOMEM. Worker's thread only.
 */
int lb_rule_limit_wait(struct lb_rule_limit *l, struct lb_waiter *w, uint32_t max);
/*
 * Takes <w> out of the queue. Returns whether it has got a slot, possibly at the last moment.
 * Worker's thread only.
 */
bool lb_rule_limit_dequeue(struct lb_rule_limit *l, struct lb_waiter *w);
/* Number of clients in the queue; 0 if <l> is NULL. */
uint32_t lb_rule_limit_waiting(const struct lb_rule_limit *l);

/* --- the path `nat`. If <l> is NULL, nothing happens. ----------------------------------------- */

/* The kernel's program begins connections of the rule, too: see LIMITS in lb/nat_rule.h. */
struct lb_rule_limit_nat {
	struct lb_nat_rule *entry;
	/* Counts the connections that the program has. It must not block or take a lock. */
	uint32_t (*count)(const struct lb_rule_limit_nat *nat);
};

/*
 * While <nat> is set, its connections hold slots, and <l> keeps <limit>, <used> and <limit_queued>
 * of its entry up to date. NULL: off; the entry before stays as it is.
 */
void lb_rule_limit_set_nat(struct lb_rule_limit *l, const struct lb_rule_limit_nat *nat);
/* Serves the queue, as lb_select_look_again() does for backends. */
void lb_rule_limit_look_again(struct lb_rule_limit *l);

#endif
