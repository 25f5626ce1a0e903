/* SPDX-License-Identifier: MIT */
/* See flow_iter.h. This file must never visit more than one slice in an event-loop iteration. */
#include "flow/visit.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "tcp/table/table.h"
#include "udp/udp.h"

/*
 * Places of the graft table that are looked at in one event-loop iteration: an empty place costs a
 * cache miss.
 */
#define PAIRS_SLICE 8192u

/* The iterator's state for one worker. The first worker's is used again for the grafts. */
struct part {
	struct lb_flow_iter *iter;
	struct lb_flow_env *env;
	struct lb_task task;
	struct lb_walk walk;
	uint32_t entry, udp_entry;
};

struct lb_flow_iter {
	struct lb_flow_iter_opts opts;
	uint32_t left; /* atomic: workers whose sessions are still to be visited */
	struct lb_completion done;
	struct part parts[];
};

/* All flows are visited. Another thread may free the iterator as soon as it is complete. */
static void iter_finish(struct lb_flow_iter *v)
{
	if (v->opts.done)
		v->opts.done(v->opts.arg);
	lb_complete(&v->done);
}

/* --- grafts ----------------------------------------------------------------------------------- */

static void iter_visit_grafts(struct lb_task *t)
{
	struct part *part = lb_container_of(t, struct part, task);
	struct lb_flow_iter *v = part->iter;
	struct lb_flow_table *k = part->env->flow_table;
	uint32_t entries = lb_flow_table_entries(k);
	uint32_t to = entries - part->entry < PAIRS_SLICE ? entries : part->entry + PAIRS_SLICE;

	for (unsigned int spent = 0; spent < LB_FLOW_ITER_SLICE; part->entry++) {
		part->entry = lb_flow_table_next(k, part->entry, to);
		if (part->entry == to)
			break;
		spent += v->opts.visit(
			v->opts.arg,
			&(struct lb_flow_iter_flow){.env = part->env, .entry = part->entry});
	}
	if (part->entry < entries)
		lb_loop_again(part->env->carrier.loop, t, iter_visit_grafts);
	else
		iter_finish(v);
}

static void iter_begin_grafts(void *arg)
{
	struct part *part = arg;

	if (part->env->flow_table && lb_flow_table_has_flows(part->env->flow_table))
		iter_visit_grafts(&part->task);
	else
		iter_finish(part->iter);
}

/* --- sessions --------------------------------------------------------------------------------- */

/* All sessions of one worker are visited, or there was no memory to ask that worker. */
static void iter_sessions_done(struct lb_flow_iter *v)
{
	struct part *first = &v->parts[0];

	if (__atomic_sub_fetch(&v->left, 1, __ATOMIC_ACQ_REL))
		return;
	if (lb_loop_post(first->env->carrier.loop, iter_begin_grafts, first))
		iter_finish(v);
}

static unsigned int iter_visit_udp_flow(void *arg, struct lb_udp_entry *e)
{
	const struct part *part = arg;
	const struct lb_flow_iter_opts *opts = &part->iter->opts;

	return opts->visit(opts->arg, &(struct lb_flow_iter_flow){.env = part->env, .udp = e});
}

static void iter_visit_udp(struct lb_task *t)
{
	struct part *part = lb_container_of(t, struct part, task);
	struct lb_udp *udp = part->env->udp;

	if (udp && lb_udp_walk(udp, &part->udp_entry, iter_visit_udp_flow, part))
		lb_loop_again(part->env->carrier.loop, t, iter_visit_udp);
	else
		iter_sessions_done(part->iter);
}

static void iter_visit_sessions(struct lb_task *t)
{
	struct part *part = lb_container_of(t, struct part, task);
	struct lb_flow_iter *v = part->iter;

	for (unsigned int spent = 0; spent < LB_FLOW_ITER_SLICE;) {
		struct lb_session *s = lb_walk_next(part->env, &part->walk);

		if (!s) {
			lb_walk_end(&part->walk);
			iter_visit_udp(t);
			return;
		}
		spent += v->opts.visit(v->opts.arg,
				       &(struct lb_flow_iter_flow){.env = part->env, .session = s});
	}
	lb_loop_again(part->env->carrier.loop, t, iter_visit_sessions);
}

static void iter_begin_sessions(void *arg)
{
	struct part *part = arg;

	lb_walk_begin(part->env, &part->walk);
	iter_visit_sessions(&part->task);
}

/* --- interface -------------------------------------------------------------------------------- */

int lb_flow_iter_start(struct lb_flow_iter **ret, struct lb_flow_env *const *envs, uint32_t count,
		       const struct lb_flow_iter_opts *opts)
{
	struct lb_flow_iter *v = calloc(1, sizeof(*v) + count * sizeof(v->parts[0]));
	int err = 0;

	*ret = v;
	if (!v)
		return -ENOMEM;
	v->opts = *opts;
	v->left = count;
	v->done = LB_COMPLETION_INIT;
	for (uint32_t i = 0; i < count; i++)
		v->parts[i] = (struct part){.iter = v, .env = envs[i]};
	for (uint32_t i = 0; i < count; i++) {
		if (!lb_loop_post(envs[i]->carrier.loop, iter_begin_sessions, &v->parts[i]))
			continue;
		err = -ENOMEM;
		iter_sessions_done(v);
	}
	return err;
}

void lb_flow_iter_free(struct lb_flow_iter **iter)
{
	struct lb_flow_iter *v = *iter;

	if (!v)
		return;
	*iter = NULL;
	lb_completion_wait(&v->done, 1);
	free(v);
}
