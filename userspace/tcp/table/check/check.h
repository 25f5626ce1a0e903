/* SPDX-License-Identifier: MIT */
/*
 * No socket watches a flow that the kernel forwards. These checks do what TCP would, and find hosts
 * that treat forwarded packets differently. They are part of the flow table, and run in its thread.
 *
 *  symptom                  probe                         consequence                  file
 *  a peer is silent         a byte that it already has    reset after three probes     keepalive.c
 *  nothing is acknowledged  both hosts answer the daemon  reset; the pair is barred    stall.c
 *  much data is repeated    large packets of the daemon   warning; the pair is barred  loss.c
 *  a key has left its map   a look-up                     reset; the pair is barred    check.c
 *  the program was away     keepalive after 3 s           reset if a peer is silent    check.c
 *  a route enters a tunnel  the same                      the same                     check.c
 *  a new route or filter    the next graft is a trial     the others wait in relay     trust.c
 *  one of the first three   the flow leaves XDP           the checks begin anew at TC  detour.c
 *  the numbers stand still  both peers tell theirs        the entry catches up         lag.c
 *
 * While a pair of interfaces is barred, `auto` makes no grafts there, and no flow
 * begins on the path `nat`. The bar lasts a minute, or 16 for losses, and longer each time. Losses
 * count from a twentieth of the data, and can be compared only with D-SACK (RFC 2883).
 */
#ifndef LB_TCP_TABLE_CHECK_CHECK_H
#define LB_TCP_TABLE_CHECK_CHECK_H

#include "loop/loop.h"
#include "tcp/table/check/detour.h"
#include "tcp/table/check/keepalive.h"
#include "tcp/table/check/lag.h"
#include "tcp/table/check/loss.h"
#include "tcp/table/check/stall.h"
#include "tcp/table/shard.h"

struct lb_flow_table;

struct lb_flow_checks {
	struct lb_flow_table *table;
	struct lb_grafts *grafts;
	struct lb_loop *loop;
	struct lb_shard shard;
	/* By the position of an entry in <shard>. */
	struct lb_graft_pulse *pulses;
	struct lb_graft_stall *stalls;
	struct lb_graft_detour *detours;
	struct lb_graft_lag *lags;
	uint32_t lag_s, lag_probes; /* a second, and the flows that lag and were probed in it */
	/* One flow of the shard at a time is checked for packets that this host may lose. */
	struct lb_graft_compare compare;
	struct lb_timer compare_step;
	uint32_t compared;    /* the entry whose packets <compare> is about */
	uint64_t compared_ns; /* when the last comparison ended */
	uint64_t burst_ns;    /* when the last stalled flow got a burst of probes */
};

/* 0 or -ENOMEM. */
int lb_flow_checks_init(struct lb_flow_checks *c, struct lb_flow_table *table,
			struct lb_grafts *grafts, struct lb_shard shard, struct lb_loop *loop);
void lb_flow_checks_fini(struct lb_flow_checks *c);

/* Forgets what is known about <entry>, because it has a new flow. */
void lb_flow_checks_forget(struct lb_flow_checks *c, uint32_t entry);
/*
 * Checks whether the peers of a living flow are alive and hear each other, and ends the flow if
 * not. True when the check sent a packet, or the flow has ended.
 */
bool lb_flow_checks_run(struct lb_flow_checks *c, uint32_t entry,
			const struct lb_timeouts_config *timeouts);
/* Makes the entry stale (lb/catch_up.h), because another node may have seen packets of its flow. */
void lb_flow_checks_make_stale(struct lb_flow_checks *c, uint32_t entry);
/* For a flow that other nodes may forward too: does that if the entry looks frozen. */
void lb_flow_checks_mind_others(struct lb_flow_checks *c, uint32_t entry);
/* Whether flows are being inherited. Probes would slow that down, so they wait. */
bool lb_flow_checks_await_heritage(const struct lb_flow_checks *c);
/* Stops a running comparison. The flow table calls this when it stops checking flows. */
void lb_flow_checks_stop(struct lb_flow_checks *c);

#endif
