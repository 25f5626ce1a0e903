/* SPDX-License-Identifier: MIT */
/* See work.h. A job goes from store to store until one of them is responsible for its flow. */
#include "cluster/copies/work.h"

#include <errno.h>

#include "base/cleanup.h"

/* Inheriting a flow takes some 30 microseconds. */
#define JOBS_PER_SLICE 64u

int lb_copy_work_init(struct lb_copy_work *w, const struct lb_flow_stores *stores,
		      struct lb_copy_inbox *inbox)
{
	w->stores = stores;
	w->inbox = inbox;
	pthread_mutex_init(&w->lock, NULL);
	for (size_t i = 0; i < LB_ARRAY_SIZE(w->jobs); i++)
		w->jobs[i].work = w;
	w->visited = lb_copy_event_new(NULL);
	return w->visited ? 0 : -ENOMEM;
}

void lb_copy_work_fini(struct lb_copy_work *w)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(w->jobs); i++)
		lb_copy_queue_fini(&w->jobs[i].queue);
	free(w->visited);
	pthread_mutex_destroy(&w->lock);
}

/* --- jobs ------------------------------------------------------------------------------------- */

static struct lb_flow_store *work_store_of(const struct lb_copy_jobs *jobs)
{
	return jobs->work->stores->all[jobs - jobs->work->jobs];
}

static void work_slice(struct lb_task *t);

static void work_wake(void *arg)
{
	work_slice(&((struct lb_copy_jobs *)arg)->task);
}

/* Gives the job to its next store. Each job begins at another one, which spreads the flows. */
static void work_pass(struct lb_copy_work *w, enum lb_copy_kind kind, struct lb_copy_event *e)
{
	const struct lb_copy_stores *of = &w->kinds[kind];
	uint32_t count = __atomic_load_n(&of->count, __ATOMIC_ACQUIRE);
	struct lb_copy_jobs *jobs = &w->jobs[of->indexes[(e->id + --e->stores_left) % count]];

	/* Without memory for the post, the next job wakes the worker. */
	if (lb_copy_queue_add(&jobs->queue, e) &&
	    lb_loop_post(work_store_of(jobs)->account->loop, work_wake, jobs))
		__atomic_store_n(&jobs->queue.is_awake, false, __ATOMIC_SEQ_CST);
}

static void work_do(struct lb_copy_work *w, struct lb_flow_store *store, struct lb_copy_event *e)
{
	struct lb_copy copy;

	lb_copy_unpack(&copy, e->copy);
	if (__atomic_load_n(&w->is_halted, __ATOMIC_RELAXED))
		e->result = -EAGAIN;
	else if (e->job == LB_COPY_JOB_INHERIT)
		e->result = store->ops->inherit(store, &copy);
	else
		e->result = store->ops->forget(store, &copy);
	if (e->result == -EXDEV && e->stores_left) {
		work_pass(w, copy.kind, e);
		return;
	}
	/* The flow has moved to a store that has had its turn. */
	if (e->result == -EXDEV)
		e->result = -EAGAIN;
	lb_copy_inbox_add(w->inbox, e);
}

static void work_slice(struct lb_task *t)
{
	struct lb_copy_jobs *jobs = lb_container_of(t, struct lb_copy_jobs, task);
	struct lb_flow_store *store = work_store_of(jobs);
	struct lb_copy_event *e;

	for (unsigned int i = 0; i < JOBS_PER_SLICE && (e = lb_copy_queue_take(&jobs->queue)); i++)
		work_do(jobs->work, store, e);
	if (!lb_copy_queue_sleep(&jobs->queue))
		lb_loop_again(store->account->loop, t, work_slice);
}

/* A reload may add the stores of UDP. */
bool lb_copy_work_takes(struct lb_copy_work *w, enum lb_copy_kind kind)
{
	for (; w->known < __atomic_load_n(&w->stores->count, __ATOMIC_ACQUIRE); w->known++) {
		const struct lb_flow_store_ops *ops = w->stores->all[w->known]->ops;
		struct lb_copy_stores *of = &w->kinds[ops->copy_kind];

		if (!ops->inherit)
			continue;
		of->indexes[of->count] = (uint16_t)w->known;
		__atomic_store_n(&of->count, of->count + 1, __ATOMIC_RELEASE);
	}
	return w->kinds[kind].count;
}

void lb_copy_work_begin(struct lb_copy_work *w, enum lb_copy_kind kind, struct lb_copy_event *e)
{
	if (lb_copy_work_takes(w, kind)) {
		e->stores_left = w->kinds[kind].count;
		work_pass(w, kind, e);
	} else {
		e->result = -EPROTO;
		lb_copy_inbox_add(w->inbox, e);
	}
}

/* --- visits ----------------------------------------------------------------------------------- */

/* The inbox takes these beyond its limit. There is one visit at a time, so that is bounded too. */
static void work_copy_flow(void *arg, const struct lb_flow_ref *f)
{
	struct lb_copy_work *w = arg;
	struct lb_copy_event *e;
	struct lb_copy copy;

	if (!f->store->ops->copy || !f->store->ops->copy(f, &copy))
		return;
	f->at->spent += LB_FLOW_PRICE_OF_LOOK;
	e = lb_copy_event_new(&copy);
	if (e)
		lb_copy_inbox_add(w->inbox, e);
}

static void work_end_visit(void *arg)
{
	struct lb_copy_work *w = arg;

	w->visited->type = LB_COPY_EVENT_VISITED;
	lb_copy_inbox_add(w->inbox, LB_TAKE_PTR(w->visited));
}

void lb_copy_work_visit(struct lb_copy_work *w)
{
	const struct lb_flow_visitor visitor = {
		.visit = work_copy_flow, .arg = w, .with_ended = true};

	pthread_mutex_lock(&w->lock);
	if (!w->is_halted)
		lb_flow_visit_start(&w->visit, w->stores, visitor, work_end_visit);
	pthread_mutex_unlock(&w->lock);
}

void lb_copy_work_visited(struct lb_copy_work *w, struct lb_copy_event *e)
{
	pthread_mutex_lock(&w->lock);
	(void)lb_flow_visit_wait(&w->visit);
	w->visited = e;
	pthread_mutex_unlock(&w->lock);
}

void lb_copy_work_halt(struct lb_copy_work *w)
{
	pthread_mutex_lock(&w->lock);
	__atomic_store_n(&w->is_halted, true, __ATOMIC_RELAXED);
	(void)lb_flow_visit_wait(&w->visit);
	pthread_mutex_unlock(&w->lock);
}
