/* SPDX-License-Identifier: MIT */
/*
 * What the files behind rule_limit.h share:
 *
 *   rule_limit.c     the slots and the queue of one rule
 *   shared_limit.c   divides the slots of `shared_limits` among their rules
 *
 * The kernel's program knows only a limit for each rule. So each rule of a shared limit has an
 * allowance, and the allowances add up to that limit at most. A rule that has used its allowance up
 * gets more from what the others leave unused.
 *
 * One lock protects the limits of all rules. Call every function here under it.
 */
#ifndef LB_LIMITS_RULE_LIMIT_STATE_H
#define LB_LIMITS_RULE_LIMIT_STATE_H

#include "rule/limits/rule_limit.h"

/* A rule's part in a shared limit. */
struct lb_limit_member {
	struct lb_list node; /* in the members of <of>; the first one has the next turn */
	struct lb_shared_limit *of;
	struct lb_rule_limit *rule;
	uint32_t max; /* the limit, as this rule states it */
};

struct lb_rule_limit {
	bool is_set;   /* atomic; changes under the lock: the rule has a limit of any kind */
	uint32_t used; /* atomic: slots of the daemon's connections */
	/* The lock protects the rest. */
	uint32_t max; /* the rule's own limit; 0: none */
	struct lb_select_queue queue;
	const struct lb_rule_limit_nat *nat; /* NULL: the kernel's program has no connections */
	struct lb_limits *limits;            /* NULL: this node does not share the limit */
	struct lb_limits_holder holder;
	bool shared; /* nodes lease quota to each other, and <share> is this node's part */
	uint32_t share;
	/* Clients that found no slot: since the last rule_limit_look(), and in the time before. */
	uint32_t refused, refused_before;
	/* For `shared_limits`. */
	struct lb_limit_member members[LB_SHARED_LIMITS_MAX];
	uint32_t members_count;
	uint32_t allowance;
	bool starves; /* clients wait, although the rule's own limit has a slot */
};

/* --- rule_limit.c ----------------------------------------------------------------------------- */

/* Number of slots in use. */
uint64_t lb_rule_limit_count(const struct lb_rule_limit *l);
/* Number of slots that the rule's own limit gives this node. */
uint32_t lb_rule_limit_own_slots(const struct lb_rule_limit *l);
/* Tells the kernel's program the state of <l>. */
void lb_rule_limit_publish(const struct lb_rule_limit *l);
/* Gives a slot to the next client that waits. False: there is no such client, or no slot. */
bool lb_rule_limit_serve_one(struct lb_rule_limit *l);

/* --- shared_limit.c. A rule without shared limits may call these too. ------------------------- */

/* Makes <l> a member of exactly the shared limits that <config> names. Returns 0 or -ENOMEM. */
int lb_shared_limits_join(struct lb_rule_limit *l, const struct lb_rule_config *config);
void lb_shared_limits_release(struct lb_rule_limit *l);
/* Raises the allowance of <l>. False: no slot is free for it. */
bool lb_shared_limits_grow(struct lb_rule_limit *l);
/* Number of slots that the rules leave unused in the fullest shared limit of <l>. */
uint64_t lb_shared_limits_unused(const struct lb_rule_limit *l);
/* Whether clients of any rule wait for a shared limit of <l>. */
bool lb_shared_limits_are_awaited(const struct lb_rule_limit *l);
/* Gives the free slots of the shared limits of <l> to the rules whose clients wait, in turn. */
void lb_shared_limits_serve(struct lb_rule_limit *l);

#endif
