/* SPDX-License-Identifier: MIT */
/*
 * Decides when a rule gets a new table after the health of a backend has changed. A table takes
 * time for each backend of the rule, and hundreds may fail in the same second. So tables get a
 * bounded part of the thread's time, and checks go on in between. While that part is not used up, a
 * table is built at once. Otherwise one table serves all changes that have come meanwhile.
 *
 * Only for the thread of the loop.
 */
#ifndef LB_FAILOVER_REBALANCE_H
#define LB_FAILOVER_REBALANCE_H

#include "base/list.h"
#include "loop/loop.h"

struct lb_rule;

struct lb_rebalancer {
	struct lb_loop *loop;
	struct lb_list waiting; /* struct lb_rebalance */
	struct lb_timer timer;
	uint64_t paid_ns; /* when the tables so far will have had just their part of the time */
};

/* A request for a new table. */
struct lb_rebalance {
	struct lb_list node;
	const struct lb_rule *rule;
};

void lb_rebalancer_init(struct lb_rebalancer *r, struct lb_loop *loop);
/* Drops the requests that wait. */
void lb_rebalancer_fini(struct lb_rebalancer *r);

void lb_rebalance_init(struct lb_rebalance *request, const struct lb_rule *rule);
/* Calls lb_select_rebalance() for the rule, now or soon. */
void lb_rebalance_ask(struct lb_rebalancer *r, struct lb_rebalance *request);
/* Serves the request now if it waits. Then it may be freed. */
void lb_rebalance_finish(struct lb_rebalance *request);
/* Calls lb_select_rebalance() for <rule>, and logs a failure. */
void lb_rebalance_now(const struct lb_rule *rule);

#endif
