/* SPDX-License-Identifier: MIT */
/*
 * Finds grafted flows whose peers are dead or whose packets are lost. It ends them, logs the cause,
 * and reports it to flowtable/check/trust.c. The watchdog is a part of the flow table (flow_table.c)
 * and runs in its thread.
 */
#ifndef LB_FLOWTABLE_CHECK_CHECK_H
#define LB_FLOWTABLE_CHECK_CHECK_H

#include "flowtable/check/keepalive.h"
#include "flowtable/check/loss.h"
#include "flowtable/check/stall.h"
#include "loop/loop.h"

struct lb_flow_table;

struct lb_graft_watchdog {
	struct lb_flow_table *table;
	struct lb_grafts *grafts;
	struct lb_loop *loop;
	struct lb_graft_pulse *pulses; /* by pair */
	struct lb_graft_stall *stalls; /* by pair */
	/* One flow at a time is checked for packets that this host may lose. */
	struct lb_graft_compare compare;
	struct lb_timer compare_step;
	uint32_t compared;    /* the pair whose packets <compare> is about */
	uint64_t compared_ns; /* when the last comparison ended */
};

/* 0 or -ENOMEM. */
int lb_graft_watchdog_init(struct lb_graft_watchdog *w, struct lb_flow_table *table,
			   struct lb_grafts *grafts, struct lb_loop *loop);
void lb_graft_watchdog_fini(struct lb_graft_watchdog *w);

/* Forgets what the watchdog knows about <pair>, because the pair has a new flow. */
void lb_graft_watchdog_forget(struct lb_graft_watchdog *w, uint32_t pair);
/*
 * Checks whether the peers of a living flow are alive and hear each other, and ends the flow if
 * not. True when the check sent a packet, or the flow has ended.
 */
bool lb_graft_watchdog_look(struct lb_graft_watchdog *w, uint32_t pair,
			    const struct lb_timeouts_config *timeouts);
/* Stops a running comparison. The flow table calls this when it stops checking flows. */
void lb_graft_watchdog_stop(struct lb_graft_watchdog *w);

#endif
