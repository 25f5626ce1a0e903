/* SPDX-License-Identifier: MIT */
/* See copy.h. */
#include <sys/param.h>

#include <lb/flow.h>

#include "udp/copy/copy.h"
#include "udp/offload/offload.h"

#define NS_PER_MS 1000000ull
/* A node that is cut off hears only after its return who has its flows. It waits so long. */
#define PARKED_MS 600000u
/*
 * A client that still sends to a parked flow is served by no node. After this time it gets a new
 * flow, as after any other lasting error (stay.h).
 */
#define DROPPING_MS 15000u
/* A longer pause ends a run of dropped datagrams. Tunnels send every 25 seconds. */
#define RUN_PAUSE_MS 30000u
/* When the source returns, the node that had it meanwhile says within this time what it knows. */
#define RETURN_MS 3000u
/* In this time, the health checks of a node that was cut off find its backends again. */
#define ARRIVAL_MS 10000u

/* A new client gets another source sooner than another node could serve it. */
static bool park_may_be_inherited(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);

	return lb_udp_sink(e->udp) &&
	       (f->copy_stamp ||
		(__atomic_load_n(&f->first_ns, __ATOMIC_RELAXED) && lb_udp_copy_is_wanted(e)));
}

bool lb_udp_park(struct lb_udp_entry *e, enum lb_udp_look look)
{
	struct lb_udp_copied *c = lb_udp_copied_of(e);
	uint64_t now_ms = lb_loop_now_ms(e->udp->loop);
	bool parks = park_may_be_inherited(e) &&
		     lb_udp_lost_source(e, e->is_parked ? MAX(look, LB_UDP_LOOK_NOW) : look);

	if (parks == e->is_parked)
		return parks;
	e->is_parked = parks;
	if (parks) {
		e->opening[0] = e->opening[1] = false;
		lb_udp_offload_close_gates(e);
		c->parked_ms = now_ms;
		c->first_drop_ms = c->last_drop_ms = 0;
	} else {
		lb_udp_arrive(e, now_ms - c->parked_ms);
		lb_timer_start(e->udp->loop, &e->timer, RETURN_MS);
	}
	return parks;
}

bool lb_udp_park_drops(struct lb_udp_entry *e, unsigned int leg)
{
	struct lb_udp_copied *c = lb_udp_copied_of(e);
	uint64_t now_ms = lb_loop_now_ms(e->udp->loop);

	if (!lb_udp_park(e, LB_UDP_LOOK_NOW))
		return false;
	if (leg == LB_LEG_CLIENT) {
		if (!c->last_drop_ms || now_ms > c->last_drop_ms + RUN_PAUSE_MS)
			c->first_drop_ms = now_ms;
		c->last_drop_ms = now_ms;
	}
	return true;
}

bool lb_udp_park_is_over(const struct lb_udp_entry *e)
{
	const struct lb_udp_copied *c = lb_udp_copied_of(e);

	return c->last_drop_ms >= c->first_drop_ms + DROPPING_MS ||
	       lb_loop_now_ms(e->udp->loop) >= c->parked_ms + PARKED_MS;
}

/* The peers may have sent all that time, so the flow gets as long again before it is idle. */
void lb_udp_arrive(struct lb_udp_entry *e, uint64_t unseen_ms)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t now_ns = lb_loop_now_ns(e->udp->loop), idle_ms = e->rule->config->timeouts.idle_ms;
	uint64_t silent_ns = (idle_ms - MIN(unseen_ms, idle_ms)) * NS_PER_MS;

	lb_udp_copied_of(e)->arrived_ms = lb_loop_now_ms(e->udp->loop);
	if (idle_ms && lb_udp_last_ns(f) + silent_ns < now_ns)
		__atomic_store_n(&f->side[LB_LEG_CLIENT].last_ns, now_ns - silent_ns,
				 __ATOMIC_RELAXED);
}

bool lb_udp_has_just_arrived(const struct lb_udp_entry *e)
{
	uint64_t arrived_ms = lb_udp_sink(e->udp) ? lb_udp_copied_of(e)->arrived_ms : 0;

	return arrived_ms && lb_loop_now_ms(e->udp->loop) < arrived_ms + ARRIVAL_MS;
}

bool lb_udp_is_between_nodes(const struct lb_udp_entry *e)
{
	return e->is_parked || lb_udp_has_just_arrived(e) ||
	       (park_may_be_inherited(e) && lb_udp_lost_source(e, LB_UDP_LOOK_NOW));
}
