/* SPDX-License-Identifier: MIT */
/* See collect.h. This file must never visit more than one slice in an event-loop iteration. */
#include "flow/collect.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"

#define PATIENCE_MS 1000u

/* Rules whose counters are copied in one event-loop iteration: 256 KiB. */
#define COPY_RULES 256u

/*
 * A collection under way. The asking thread may give up, and the worker may be late: the last of
 * the two frees it.
 */
struct collect {
	const struct lb_flow_stores *stores;
	struct lb_account *account;
	struct lb_task task;
	uint32_t next; /* index in <stores> */
	struct lb_flow_cursor at;
	uint32_t rest_slices;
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
static void collect_pause(struct collect *c, lb_task_fn fn)
{
	__atomic_fetch_add(&c->slices, 1, __ATOMIC_RELAXED);
	lb_loop_again(c->account->loop, &c->task, fn);
}

static void collect_copy(struct lb_task *t)
{
	struct collect *c = lb_container_of(t, struct collect, task);
	size_t left = c->count - c->copied, n = left < COPY_RULES ? left : COPY_RULES;

	memcpy(c->counters + c->copied, c->account->counters + c->copied,
	       n * sizeof(c->counters[0]));
	c->copied += n;
	if (c->copied < c->count)
		collect_pause(c, collect_copy);
	else
		collect_finish(c);
}

static void collect_flow(void *arg, const struct lb_flow_ref *f)
{
	f->store->ops->count_bytes(f);
}

/* Counts a slice of <store>. Returns whether more is left. */
static bool collect_slice(struct collect *c, struct lb_flow_store *store)
{
	if (!c->at.begun && store->ops->count_rest &&
	    store->ops->count_rest(store, &c->rest_slices))
		return true;
	c->rest_slices = 0;
	c->at.store = store;
	return lb_flow_slice(&c->at);
}

static void collect_stores(struct lb_task *t)
{
	struct collect *c = lb_container_of(t, struct collect, task);

	for (; c->next < __atomic_load_n(&c->stores->count, __ATOMIC_ACQUIRE); c->next++) {
		struct lb_flow_store *store = c->stores->all[c->next];

		if (store->account == c->account && collect_slice(c, store)) {
			collect_pause(c, collect_stores);
			return;
		}
	}
	collect_copy(t);
}

static void collect_begin(void *task)
{
	collect_stores(task);
}

/* --- the thread that asks --------------------------------------------------------------------- */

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

int lb_collect(const struct lb_flow_stores *stores, struct lb_account *account,
	       struct lb_counters *sums, size_t count)
{
	struct collect *c = calloc(1, sizeof(*c) + count * sizeof(c->counters[0]));
	bool done;

	if (!c)
		return -ENOMEM;
	c->stores = stores;
	c->account = account;
	c->at.visitor = (struct lb_flow_visitor){.visit = collect_flow, .with_ended = true};
	c->done = LB_COMPLETION_INIT;
	c->count = count;
	c->holders = 2;
	if (lb_loop_post(account->loop, collect_begin, &c->task)) {
		free(c);
		return -ENOMEM;
	}
	done = collect_wait(c);
	for (size_t i = 0; i < count; i++)
		lb_account_add(&sums[i], done ? &c->counters[i] : &account->counters[i]);
	collect_put(c);
	return 0;
}
