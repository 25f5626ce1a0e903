/* SPDX-License-Identifier: MIT */
/* See passive.h. */
#include "tcp/session/passive.h"

#include <linux/tcp.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "rule/limits/client_key.h"
#include "tcp/session/session.h"
#include "tcp/table/repair.h"

/* The time between two looks is the age of the flow, within these bounds. */
#define LOOK_MIN_MS 2u
#define LOOK_MAX_MS 250u
/* A flow of this age shows that its backend accepts connections. */
#define LASTED_MS 1000u
/* Time between two searches for stalled flows. */
#define STALLED_LOOK_MS 250u
/* One search for stalled flows must never make more system calls than for so many sessions. */
#define SESSIONS_MAX 512
/*
 * Retransmission timeouts in a row after which a flow is stalled. Each is twice as long as the one
 * before: together 1.4 s at least.
 */
#define TIMEOUTS 3

struct lb_recovery {
	struct lb_timer timer;
	struct lb_session *session;
};

static bool stalled_has_repeated(const struct lb_session *s)
{
	struct tcp_info info;

	return !lb_graft_socket_info(s->pair.leg[LB_LEG_BACKEND].watch.fd, &info) &&
	       info.tcpi_retransmits >= TIMEOUTS;
}

void lb_stalled_check(struct lb_flow_env *env)
{
	struct lb_walk *walk = &env->stalled;

	for (int i = 0; i < SESSIONS_MAX; i++) {
		struct lb_session *s = lb_walk_next(env, walk);

		if (!s) {
			/*
			 * All sessions were checked: the next call begins with the oldest ones
			 * again.
			 */
			lb_walk_end(walk);
			lb_walk_begin(env, walk);
			return;
		}
		if (!__atomic_load_n(&s->served_by->failed, __ATOMIC_RELAXED) || !s->carrying ||
		    s->stalled || !stalled_has_repeated(s))
			continue;
		s->stalled = true;
		lb_causes_flow_failed(s->backend, "data was not acknowledged");
		/* A firewall may drop just this client, but a dead host must not need several. */
		lb_rule_failed(s->served_by, s->backend, LB_FAILURE_STALLED,
			       lb_client_hash(&s->client));
		lb_rule_failed(s->served_by, s->backend, LB_FAILURE_STALLED,
			       LB_FAILURE_UNCONFIRMED);
	}
}

static void stalled_on_look(struct lb_timer *t)
{
	struct lb_flow_env *env = lb_container_of(t, struct lb_flow_env, stalled_look);

	lb_stalled_check(env);
	if (!lb_list_empty(&env->sessions))
		lb_stalled_watch(env);
}

void lb_stalled_init(struct lb_flow_env *env)
{
	lb_timer_init(&env->stalled_look, stalled_on_look);
	lb_walk_begin(env, &env->stalled);
}

void lb_stalled_watch(struct lb_flow_env *env)
{
	/* An owner of sessions that has not called lb_stalled_init() wants no search. */
	if (env->stalled_look.fn && !env->stalled_look.armed)
		lb_timer_start(env->carrier.loop, &env->stalled_look, STALLED_LOOK_MS);
}

static uint64_t recovery_age_ms(const struct lb_session *s)
{
	return (lb_loop_now_ns(s->env->carrier.loop) - s->pair.start_ns) / 1000000;
}

static bool recovery_is_acknowledged(const struct lb_session *s)
{
	struct tcp_info info;

	return s->pair.dir[LB_LEG_CLIENT].bytes &&
	       !lb_graft_socket_info(s->pair.leg[LB_LEG_BACKEND].watch.fd, &info) &&
	       !info.tcpi_retransmits && (!info.tcpi_unacked || s->closed);
}

static bool recovery_is_passed(const struct lb_session *s)
{
	bool done = s->closed && s->reason == LB_REASON_DONE;
	bool served = s->pair.first_ns || (done && s->pair.dir[LB_LEG_CLIENT].bytes);
	bool lasts = done || (!s->closed && recovery_age_ms(s) >= LASTED_MS);

	switch (lb_backend_last_failure(s->backend)) {
	case LB_FAILURE_CONNECT:
		return served || lasts || s->plan.probes;
	case LB_FAILURE_STALLED:
		return (served || (lasts && s->plan.probes)) && recovery_is_acknowledged(s);
	default:
		return served || (lasts && s->plan.probes);
	}
}

/* Returns true if there is nothing left to find out. */
static bool recovery_look(const struct lb_session *s)
{
	if (!lb_backend_is_unproven(s->backend))
		return true;
	if (!recovery_is_passed(s))
		return false;
	lb_rule_recovered(s->served_by, s->backend);
	return true;
}

static void recovery_free(struct lb_session *s)
{
	lb_timer_stop(s->env->carrier.loop, &s->recovery->timer);
	free(LB_TAKE_PTR(s->recovery));
	s->pair.stays = false;
}

static void recovery_on_timer(struct lb_timer *t)
{
	struct lb_session *s = lb_container_of(t, struct lb_recovery, timer)->session;

	if (!recovery_look(s)) {
		lb_timer_start(s->env->carrier.loop, t,
			       MIN(MAX(recovery_age_ms(s), LOOK_MIN_MS), LOOK_MAX_MS));
		return;
	}
	recovery_free(s);
	/* The flow may move to a faster path now. */
	lb_carrier_again(&s->pair);
}

void lb_recovery_begin(struct lb_session *s)
{
	/* A backend that fails only some of its flows has others under way when it is ejected. */
	if (!lb_plan_took_ejected(&s->plan))
		return;
	/* Without memory, a later flow or the time ends the ejection. */
	s->recovery = calloc(1, sizeof(*s->recovery));
	if (!s->recovery)
		return;
	s->recovery->session = s;
	s->pair.stays = true;
	lb_timer_init(&s->recovery->timer, recovery_on_timer);
	lb_timer_start(s->env->carrier.loop, &s->recovery->timer, LOOK_MIN_MS);
}

void lb_recovery_end(struct lb_session *s)
{
	if (!s->recovery)
		return;
	(void)recovery_look(s);
	recovery_free(s);
}
