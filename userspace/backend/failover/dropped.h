/* SPDX-License-Identifier: MIT */
/*
 * Remembers what lbctl and health checks have set for backends that a reload has dropped, alone or
 * with their rule. If another reload brings one back within `timeouts.drain_ms`, as a rollback
 * does, it goes on as it was. The watching thread.
 */
#ifndef LB_FAILOVER_DROPPED_H
#define LB_FAILOVER_DROPPED_H

#include "rule/rule.h"

/*
 * Remembers <entry> of <rule>, whose backends are still in the pool and watched. Returns whether it
 * is out of service or has another weight, so that clients would notice if it were forgotten.
 */
bool lb_dropped_note(const struct lb_rule *rule, struct lb_pool_entry *entry);
/* Finds the remembered entry for <config>, and takes a reference. NULL: there is none. */
struct lb_pool_entry *lb_dropped_find(const struct lb_pool *pool,
				      const struct lb_backend_config *config);
/* Gives the backends of such an entry their health back, when they are watched again. */
void lb_dropped_restore(const struct lb_rule *rule, const struct lb_pool_entry *entry);
/* Forgets the entries that are back or whose time is over. A pool that ends needs <all>. */
void lb_dropped_forget(struct lb_pool *pool, bool all);

#endif
