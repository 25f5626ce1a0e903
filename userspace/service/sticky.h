/* SPDX-License-Identifier: MIT */
/*
 * Owns the tables of sticky clients, and decides which one a rule uses. A table outlives its last
 * rule for as long as flows hold its clients. Main thread.
 */
#ifndef LB_SERVICE_STICKY_H
#define LB_SERVICE_STICKY_H

#include "rule/rule.h"

struct lb_service;

/*
 * Finds or makes the table that <rule> needs with <config>; NULL: it needs none. Nothing in
 * service changes. Returns 0, or -errno after a message.
 */
int lb_sticky_tables_prepare(struct lb_service *s, const struct lb_rule *rule,
			     const struct lb_rule_config *config, struct lb_sticky **ret);
/*
 * Gives <rule> the prepared table. The rule's new configuration and backends are in force. A rule
 * that changes its table brings its clients along.
 */
void lb_sticky_tables_commit(struct lb_service *s, struct lb_rule *rule, struct lb_sticky *table);
/*
 * Empties the tables that no rule has, and frees those that an earlier call has emptied. Between
 * two calls, the workers and the backends' thread must each have ended an event-loop iteration.
 */
void lb_sticky_tables_sweep(struct lb_service *s);

#endif
