/* SPDX-License-Identifier: MIT */
/*
 * Links the backend entries of each rule into a list, over which the program and the daemon add up
 * the rule's connections: see LIMITS in lb/nat_rule.h. While a rule has entries, its limit
 * (limits/rule_limit.h) counts their flows. One thread at a time.
 */
#ifndef LB_TCP_NAT_RULE_LIMITS_H
#define LB_TCP_NAT_RULE_LIMITS_H

#include "kernel/nat/nat.h"
#include "rule/limits/rule_limit.h"
#include "rule/rule.h"

struct lb_nat_rule_list {
	struct lb_rule_limit_nat shared;
	struct lb_nat *nat;
	uint32_t count; /* entries in the list */
};

/* Zero is an empty one. Unused pages are never touched. */
struct lb_nat_rule_limits {
	struct lb_nat_rule_list lists[LB_NAT_RULES_MAX]; /* by lb_rule.index */
	uint32_t previous[LB_NAT_BACKENDS_MAX];          /* lb_nat_backend.next, backwards */
};

/* Adds the entry <index> to the list of <rule>, before the program can pick it. */
void lb_nat_rule_limits_add(struct lb_nat_rule_limits *all, struct lb_nat *nat,
			    const struct lb_rule *rule, uint32_t index);
/* Removes the entry, which has no flows any more. */
void lb_nat_rule_limits_remove(struct lb_nat_rule_limits *all, const struct lb_rule *rule,
			       uint32_t index);
/* Empties the list of <rule> without a write to the tables, which another daemon may have. */
void lb_nat_rule_limits_forget(struct lb_nat_rule_limits *all, const struct lb_rule *rule);

#endif
