/* SPDX-License-Identifier: MIT */
/*
 * Ends the flows of a daemon that is told to stop. No peer says when a UDP flow is over, so each
 * one ends as soon as nobody seems to wait for it. Only a conversation that goes on, such as a
 * download, gets the rule's `timeouts.drain_ms`.
 */
#include <lb/flow.h>

#include "base/cleanup.h"
#include "udp/internal.h"
#include "udp/nat/prepare.h"

#define LOOK_MS 20u
/* So long a question may wait for its answer. After that most clients ask again. */
#define QUESTION_NS 1000000000ull
/* So long the client of a conversation has for its next datagram. */
#define PAUSE_NS 200000000ull

static bool drain_is_over(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t asked_ns = __atomic_load_n(&f->side[LB_LEG_CLIENT].last_ns, __ATOMIC_RELAXED);
	uint64_t answered_ns = __atomic_load_n(&f->side[LB_LEG_BACKEND].last_ns, __ATOMIC_RELAXED);
	uint64_t now_ns = lb_loop_now_ns(e->udp->loop);

	if (!e->rule->config->udp.answers)
		return true;
	/* The kernel may go on to forward questions, so their time is counted from the stop too. */
	if (f->answers || !answered_ns)
		return now_ns >= asked_ns + QUESTION_NS || now_ns >= e->udp->stop_ns + QUESTION_NS;
	return now_ns >= (asked_ns > answered_ns ? asked_ns + QUESTION_NS : answered_ns + PAUSE_NS);
}

static void drain_visit_flow(void *arg, const struct lb_flow_ref *f)
{
	const struct lb_udp_entry *e = f->item;

	if (lb_udp_stage_of(lb_udp_state(lb_udp_flow_of(e))) == LB_UDP_ANSWERED) {
		f->store->ops->cut(f, LB_REASON_DONE);
	} else if (drain_is_over(e)) {
		f->store->ops->cut(f, LB_REASON_DRAINED);
		lb_count(&f->store->account->ends.idle[e->carrier], 1);
	}
}

static void drain_on_timer(struct lb_timer *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, drain);

	lb_timer_start(u->loop, t, lb_flow_slice(&u->drain_at) ? 0 : LOOK_MS);
}

void lb_udp_drain(struct lb_udp *u)
{
	if (u->stop_ns)
		return;
	lb_udp_close_stocks(u);
	u->stop_ns = lb_loop_now_ns(u->loop);
	lb_udp_listeners_leave_group(u);
	u->drain_at =
		(struct lb_flow_cursor){.store = &u->store, .visitor.visit = drain_visit_flow};
	lb_timer_init(&u->drain, drain_on_timer);
	drain_on_timer(&u->drain);
}
