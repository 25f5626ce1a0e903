/* SPDX-License-Identifier: MIT */
/* See recheck.h. This file must never keep a client waiting twice. */
#include "tcp/session/recheck.h"

#include "base/cleanup.h"
#include "tcp/session/session.h"
#include "tcp/table/table.h"

/* Longest wait for the answers of all workers, in case one of them is stuck. */
#define PATIENCE_MS 1000u

static void recheck_begin(struct lb_flow_env *env);

/*
 * Every worker has answered: continues the sessions that waited for this round. In the asker's
 * thread.
 */
static void recheck_finish(void *arg)
{
	struct lb_flow_env *env = arg;
	struct lb_recheck *r = &env->recheck;

	while (!lb_list_empty(&r->asked)) {
		struct lb_session *s = lb_container_of(r->asked.next, struct lb_session, recheck);

		lb_list_remove(&s->recheck);
		lb_session_try_again(s);
	}
	r->running = false;
	recheck_begin(env);
}

/*
 * Runs at the end of the visited worker's next event-loop iteration. The iteration in which the
 * question came may have fetched its events before the client closed its earlier connection. The
 * next iteration has seen that close.
 */
static void recheck_on_iteration(struct lb_task *t)
{
	struct lb_recheck_visit *v = lb_container_of(t, struct lb_recheck_visit, task);
	struct lb_flow_env *asker = v->asker;

	if (v->visited->flow_table)
		lb_flow_table_catch_up(v->visited->flow_table);
	if (__atomic_sub_fetch(&asker->recheck.left, 1, __ATOMIC_ACQ_REL))
		return;
	if (!lb_loop_post(asker->carrier.loop, recheck_finish, asker))
		return;
	/* There is no memory to post the answer: this visit is repeated in the next iteration. */
	__atomic_store_n(&asker->recheck.left, 1, __ATOMIC_RELEASE);
	lb_loop_again(v->visited->carrier.loop, t, recheck_on_iteration);
}

static void recheck_visit(void *arg)
{
	struct lb_recheck_visit *v = arg;

	lb_loop_again(v->visited->carrier.loop, &v->task, recheck_on_iteration);
}

static void recheck_begin(struct lb_flow_env *env)
{
	const struct lb_flow_limits *limits = env->limits;
	struct lb_recheck *r = &env->recheck;

	if (r->running || lb_list_empty(&r->fresh))
		return;
	if (r->begun_ms == lb_loop_now_ms(env->carrier.loop)) {
		lb_timer_start(env->carrier.loop, &r->next, 1);
		return;
	}
	r->begun_ms = lb_loop_now_ms(env->carrier.loop);
	r->running = true;
	lb_list_splice(&r->asked, &r->fresh);
	__atomic_store_n(&r->left, limits->envs_count, __ATOMIC_RELEASE);
	for (uint32_t i = 0; i < limits->envs_count; i++) {
		struct lb_recheck_visit *v = &r->visits[i];

		*v = (struct lb_recheck_visit){.visited = limits->envs[i], .asker = env};
		if (!lb_loop_post(v->visited->carrier.loop, recheck_visit, v))
			continue;
		/* There is no memory to ask that worker: this worker answers in its place. */
		v->visited = env;
		recheck_visit(v);
	}
}

static bool recheck_may_help(enum lb_reason reason)
{
	return reason == LB_REASON_BACKEND_LIMIT || reason == LB_REASON_CLIENT_LIMIT ||
	       reason == LB_REASON_RULE_LIMIT || reason == LB_REASON_QUEUE_FULL;
}

static void recheck_on_next(struct lb_timer *t)
{
	struct lb_recheck *r = lb_container_of(t, struct lb_recheck, next);

	recheck_begin(lb_container_of(r, struct lb_flow_env, recheck));
}

void lb_recheck_init(struct lb_flow_env *env)
{
	lb_timer_init(&env->recheck.next, recheck_on_next);
	lb_list_init(&env->recheck.fresh);
	lb_list_init(&env->recheck.asked);
}

bool lb_recheck_is_left(const struct lb_session *s)
{
	return !s->rechecked && s->env->limits->envs_count;
}

bool lb_recheck_wait(struct lb_session *s)
{
	struct lb_flow_env *env = s->env;

	if (s->closed || !recheck_may_help(s->reason) || !lb_recheck_is_left(s))
		return false;
	s->rechecked = true;
	lb_list_append(&env->recheck.fresh, &s->recheck);
	lb_timer_start(env->carrier.loop, &s->timer, PATIENCE_MS);
	recheck_begin(env);
	return true;
}
