/* SPDX-License-Identifier: MIT */
/*
 * Finds the rule of a TCP flow that another daemon, another node or the kernel has begun. Such a
 * flow names its rule, but the rule may have been renamed or merged into another one since.
 */
#ifndef LB_RULE_FIND_H
#define LB_RULE_FIND_H

#include "rule/rule.h"

/* What a flow tells of its rule or SNI route. An address without a family is unknown. */
struct lb_rule_clues {
	uint32_t hash;           /* lb_hash_name() of the name that it had */
	struct lb_addr listener; /* what the client has connected to */
	struct lb_addr server;
};

/* Returns the one of <rules> that fits best; NULL: none fits. A worker, or the main thread. */
const struct lb_rule *lb_rule_find(const struct lb_rule *rules, size_t count,
				   const struct lb_rule_clues *clues);

#endif
