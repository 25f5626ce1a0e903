/* SPDX-License-Identifier: MIT */
/* See collect.h. This file must never visit more than one slice in an event-loop iteration. */
#include "flow/collect.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "tcp/nat/flows.h"
#include "tcp/session/session.h"
#include "tcp/table/table.h"
#include "udp/report.h"

#define PATIENCE_MS 1000u

/* Rules whose counters are copied in one event-loop iteration: 256 KiB. */
#define COPY_RULES 256u

/*
 * A collection under way. The asking thread may give up, and the worker may be late: the last of
 * the two frees it.
 */
struct collect {
	struct lb_flow_env *env;
	struct lb_task task;
	struct lb_walk walk;
	uint32_t entry; /* the next entry of the graft table to visit */
	uint32_t udp_entry;
	uint32_t nat_slices;
	size_t copied;   /* rules whose counters are in <counters> */
	int holders;     /* atomic */
	uint64_t slices; /* atomic: slices visited so far */
	struct lb_completion done;
	size_t count;
	struct lb_counters counters[]; /* valid after <done> */
};

static void collect_put(struct collect *c)
{
	if (!__atomic_sub_fetch(&c->holders, 1, __ATOMIC_ACQ_REL))
		free(c);
}

/* --- the worker ------------------------------------------------------------------------------- */

static void collect_finish(struct collect *c)
{
	lb_complete(&c->done);
	collect_put(c);
}

/* Ends a slice; <fn> continues with the next one in the next event-loop iteration. */
static void collect_rest(struct collect *c, lb_task_fn fn)
{
	__atomic_fetch_add(&c->slices, 1, __ATOMIC_RELAXED);
	lb_loop_again(c->env->carrier.loop, &c->task, fn);
}

static void collect_copy(struct lb_task *t)
{
	struct collect *c = lb_container_of(t, struct collect, task);
	size_t left = c->count - c->copied, n = left < COPY_RULES ? left : COPY_RULES;

	memcpy(c->counters + c->copied, c->env->account.counters + c->copied,
	       n * sizeof(c->counters[0]));
	c->copied += n;
	if (c->copied < c->count)
		collect_rest(c, collect_copy);
	else
		collect_finish(c);
}

static void collect_grafts(struct lb_task *t)
{
	struct collect *c = lb_container_of(t, struct collect, task);
	struct lb_flow_table *k = c->env->flow_table;

	if (k && lb_flow_table_has_flows(k))
		c->entry = lb_flow_table_count_slice(k, c->entry);
	else
		k = NULL;
	if (k && c->entry < lb_flow_table_entries(k))
		collect_rest(c, collect_grafts);
	else
		collect_copy(t);
}

static unsigned int collect_udp_flow(void *arg, struct lb_udp_entry *e)
{
	lb_udp_account(e);
	return 1;
}

static void collect_udp(struct lb_task *t)
{
	struct collect *c = lb_container_of(t, struct collect, task);

	if (c->env->udp && lb_udp_walk(c->env->udp, &c->udp_entry, collect_udp_flow, NULL))
		collect_rest(c, collect_udp);
	else
		collect_grafts(t);
}

static void collect_sessions(struct lb_task *t)
{
	struct collect *c = lb_container_of(t, struct collect, task);

	for (unsigned int i = 0; i < LB_COLLECT_SESSIONS; i++) {
		struct lb_session *s = lb_walk_next(c->env, &c->walk);

		if (!s) {
			lb_walk_end(&c->walk);
			collect_udp(t);
			return;
		}
		lb_session_count_bytes(s);
	}
	collect_rest(c, collect_sessions);
}

static void collect_nat(struct lb_task *t)
{
	struct collect *c = lb_container_of(t, struct collect, task);

	if (lb_nat_flows_read_slice(c->env->nat_flows, &c->nat_slices)) {
		collect_rest(c, collect_nat);
		return;
	}
	lb_walk_begin(c->env, &c->walk);
	collect_sessions(t);
}

static void collect_begin(void *arg)
{
	struct collect *c = arg;

	if (c->env->udp)
		lb_udp_count_overflows(c->env->udp);
	collect_nat(&c->task);
}

/* --- the thread that asks --------------------------------------------------------------------- */

static struct collect *collect_new(struct lb_flow_env *env, size_t count)
{
	struct collect *c = calloc(1, sizeof(*c) + count * sizeof(c->counters[0]));

	if (!c)
		return NULL;
	c->done = LB_COMPLETION_INIT;
	c->env = env;
	c->count = count;
	c->holders = 2;
	return c;
}

/* Waits for the worker. Returns false when it has made no progress for PATIENCE_MS. */
static bool collect_wait(struct collect *c)
{
	uint64_t slices;

	do {
		slices = __atomic_load_n(&c->slices, __ATOMIC_RELAXED);
		if (lb_completion_wait_ms(&c->done, 1, PATIENCE_MS))
			return true;
	} while (__atomic_load_n(&c->slices, __ATOMIC_RELAXED) != slices);
	return false;
}

int lb_collect(struct lb_flow_env *env, struct lb_counters *sums, size_t count)
{
	struct collect *c = collect_new(env, count);
	bool done;

	if (!c)
		return -ENOMEM;
	if (lb_loop_post(env->carrier.loop, collect_begin, c)) {
		free(c);
		return -ENOMEM;
	}
	done = collect_wait(c);
	for (size_t i = 0; i < count; i++)
		lb_account_add(&sums[i], done ? &c->counters[i] : &env->account.counters[i]);
	collect_put(c);
	return 0;
}
