/* SPDX-License-Identifier: MIT */
/*
 * Decides how long a stop waits for UDP. No peer says when a flow is over, so the stop waits for
 * each one as long as a peer seems to need it, and for a conversation nearly all of drain_ms.
 * Until the daemon ends, it also serves all other clients: a sender of logs would not notice a
 * refusal. Those flows must never prolong the drain.
 */
#include <sys/param.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "udp/shard.h"

/* So long a question may wait for its answer. After that most clients ask again. */
#define QUESTION_NS 1000000000ull
/* Time to count all conversations that look idle, before the deadline cuts the others. */
#define LAST_NS 1500000000ull

static uint64_t drain_read(const __u64 *shared)
{
	return __atomic_load_n(shared, __ATOMIC_RELAXED);
}

bool lb_udp_converses(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t answers = drain_read(&f->side[LB_LEG_BACKEND].datagrams);

	return e->rule->config->udp.answers && lb_udp_has_conversations(e->rule) && answers &&
	       answers + drain_read(&f->side[LB_LEG_CLIENT].datagrams) > 2;
}

bool lb_udp_is_needed(const struct lb_udp_entry *e, uint64_t since_ns)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_udp_side *client = &f->side[LB_LEG_CLIENT];
	uint64_t answers = drain_read(&f->side[LB_LEG_BACKEND].datagrams);
	uint64_t pause_ns = e->rule->config->timeouts.drain_ms * 1000000 / 2;
	uint64_t now_ns = lb_loop_now_ns(e->udp->loop);

	if (!e->rule->config->udp.answers || lb_udp_stage_of(lb_udp_state(f)) == LB_UDP_ANSWERED)
		return false;
	/* The client may go on asking, but only the questions before <since_ns> count. */
	if (!lb_udp_has_conversations(e->rule) || !answers)
		return now_ns < MIN(drain_read(&client->last_ns), since_ns) + QUESTION_NS;
	/* A single exchange is no conversation yet. */
	if (!lb_udp_converses(e))
		pause_ns = MIN(pause_ns, QUESTION_NS);
	return now_ns < lb_udp_last_ns(f) + pause_ns;
}

/* The summary of the stop counts <e> as idle now, but it keeps its backend until the end. */
static void drain_stop_waiting(struct lb_udp_entry *e)
{
	struct lb_ends *ends = &e->udp->opts.account->ends;

	e->unawaited = true;
	lb_count(&ends->all, 1);
	lb_count(&ends->cut[e->carrier], 1);
	lb_count(&ends->idle[e->carrier], 1);
	lb_count(&e->udp->awaited_count, (uint64_t)-1);
}

/* A conversation that pauses may go on, so it counts as idle only at the end of its time. */
static bool drain_is_spared(const struct lb_udp_entry *e)
{
	uint64_t end_ns = e->udp->stop_ns + e->rule->config->timeouts.drain_ms * 1000000;

	return lb_udp_converses(e) && lb_loop_now_ns(e->udp->loop) + LAST_NS < end_ns;
}

static void drain_visit_flow(void *arg, const struct lb_flow_ref *f)
{
	struct lb_udp_entry *e = f->item;

	e->rested |= !lb_udp_is_needed(e, e->udp->stop_ns);
	if (lb_udp_stage_of(lb_udp_state(lb_udp_flow_of(e))) == LB_UDP_ANSWERED)
		f->store->ops->cut(f, LB_REASON_DONE);
	else if (!e->unawaited && e->rested && !drain_is_spared(e))
		drain_stop_waiting(e);
}

static void drain_on_timer(struct lb_timer *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, drain);

	lb_timer_start(u->loop, t, lb_flow_slice(&u->drain_at) ? 0 : LB_UDP_DRAIN_LOOK_MS);
}

static void drain_begin(struct lb_udp *u)
{
	u->drain_at =
		(struct lb_flow_cursor){.store = &u->store, .visitor.visit = drain_visit_flow};
	lb_timer_init(&u->drain, drain_on_timer);
	drain_on_timer(&u->drain);
}

void lb_udp_drain(struct lb_udp *u)
{
	LB_UDP_BARRIER(u);

	if (u->stop_ns)
		return;
	lb_udp_for_each_shard (s, u)
		s->stop_ns = lb_loop_now_ns(u->loop);
	lb_udp_listeners_exit_group(u);
	lb_udp_for_each_shard (s, u)
		drain_begin(s);
}

static bool drain_awaits_answers(const struct lb_udp *u)
{
	for (struct lb_list *node = u->open.prev; node != &u->open; node = node->prev) {
		const struct lb_udp_entry *e = lb_container_of(node, struct lb_udp_entry, node);

		if (lb_udp_counts_answers(e->rule) && lb_udp_is_needed(e, u->common->finish_ns))
			return true;
	}
	return false;
}

bool lb_udp_finish(struct lb_udp *u)
{
	LB_UDP_BARRIER(u);

	if (!u->stop_ns || u->paused)
		return true;
	if (!u->common->finish_ns) {
		lb_udp_listeners_refuse_questions(u);
		u->common->finish_ns = lb_loop_now_ns(u->loop);
	}
	lb_udp_for_each_shard (s, u)
		if (drain_awaits_answers(s))
			return false;
	return true;
}
