/* SPDX-License-Identifier: MIT */
/* The table of a rule's sticky clients, for the flows of every path. */
#ifndef LB_RULE_STICKY_H
#define LB_RULE_STICKY_H

#include "backend/balance/sticky.h"
#include "base/clock.h"
#include "rule/rule.h"

/* Returns NULL if <rule> is NULL or has no `sticky`. Any thread, for one event-loop iteration. */
static inline struct lb_sticky *lb_rule_sticky(const struct lb_rule *rule)
{
	return rule ? __atomic_load_n(&rule->sticky, __ATOMIC_ACQUIRE) : NULL;
}

/* lb_sticky_hold(), for any rule. */
static inline struct lb_sticky_client *lb_rule_hold_client(const struct lb_rule *rule,
							   const struct lb_addr *client,
							   const struct lb_backend *has)
{
	struct lb_sticky *t = lb_rule_sticky(rule);

	return t ? lb_sticky_hold(t, client, has, lb_clock_ms()) : NULL;
}

/* lb_sticky_touch(), for any rule. */
static inline void lb_rule_touch_client(const struct lb_rule *rule, const struct lb_addr *client,
					uint64_t now_ms)
{
	struct lb_sticky *t = lb_rule_sticky(rule);

	if (t)
		lb_sticky_touch(t, client, now_ms);
}

static inline void lb_rule_release_client(struct lb_sticky_client **c)
{
	if (*c)
		lb_sticky_release(c, lb_clock_ms());
}

#endif
