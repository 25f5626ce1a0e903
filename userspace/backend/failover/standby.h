/* SPDX-License-Identifier: MIT */
/*
 * Resets the connections of backups that another backend has relieved (`on_up: reset_backups`).
 * Call these functions in the thread that watches the backends (backends.h), after the rule's table
 * has followed the change: then the backups get no new connection.
 */
#ifndef LB_FAILOVER_STANDBY_H
#define LB_FAILOVER_STANDBY_H

#include "backend/balance/select.h"
#include "backend/failover/resets.h"

/*
 * If clients are about to move to another server, these hold new connections back until the caller
 * has reset the old ones: else both servers would get writes. Call them before the change, and pass
 * the result to lb_select_resume() after the reset. NULL: no client moves, and nothing is held.
 */
/* <b> goes out of service, and loses its connections. */
struct lb_select *lb_standby_hold_for_outage(const struct lb_rule *rule,
					     const struct lb_backend *b);
/* <b> comes into service. */
struct lb_select *lb_standby_hold_for_return(const struct lb_rule *rule,
					     const struct lb_backend *b);
/* The backends of <rule> or their order change. */
struct lb_select *lb_standby_hold_for_reorder(const struct lb_rule *rule);

/* <b> of <rule> may take connections again. If it does, it relieves the tiers behind it. */
void lb_standby_came_up(struct lb_resets *resets, const struct lb_rule *rule,
			const struct lb_backend *b);
/*
 * A reload or a look-up may have changed the backends of <rule> or their order. <before> is what
 * lb_select_serving() said before that.
 */
void lb_standby_reordered(struct lb_resets *resets, const struct lb_rule *rule,
			  const struct lb_select_serving *before);
/* Connections of <rule> may have come from the previous daemon, where another backup served. */
void lb_standby_adopted(struct lb_resets *resets, const struct lb_rule *rule);

#endif
