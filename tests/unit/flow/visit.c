/* SPDX-License-Identifier: MIT */
/* Visits of stores whose flows are only a number. Each store has a worker of its own. */
#include "flow/visit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define PER_SLICE (LB_FLOW_SLICE / LB_FLOW_PRICE_OF_ASKING)
#define FLOWS     (10 * PER_SLICE)
#define WORKERS   3

static struct worker {
	struct lb_flow_store store;
	struct lb_account account;
	pthread_t thread;
	struct lb_task iteration_end;
	unsigned int flows, followed;
	unsigned int iterations; /* in which flows were cut */
	unsigned int first;      /* flows of all stores that were cut before its first one */
} workers[WORKERS];
static struct lb_flow_stores stores;
static unsigned int all_cut, cut_when_done;

static struct worker *worker_of(struct lb_flow_store *store)
{
	return lb_container_of(store, struct worker, store);
}

static bool slice(struct lb_flow_cursor *at)
{
	for (; at->index < FLOWS && at->spent < LB_FLOW_SLICE; at->index++)
		lb_flow_found(at, &(struct lb_flow_ref){.index = at->index});
	return at->index < FLOWS;
}

static void on_iteration_end(struct lb_task *t)
{
	lb_container_of(t, struct worker, iteration_end)->iterations++;
}

static void cut(const struct lb_flow_ref *f, enum lb_reason reason)
{
	unsigned int before = __atomic_fetch_add(&all_cut, 1, __ATOMIC_RELAXED);
	struct worker *w = worker_of(f->store);

	if (!f->index)
		w->first = before;
	w->flows--;
	f->at->spent += LB_FLOW_PRICE_OF_ASKING;
	lb_loop_defer(w->account.loop, &w->iteration_end, on_iteration_end);
}

static void follow(const struct lb_flow_ref *f, unsigned int changes)
{
	worker_of(f->store)->followed++;
}

static const struct lb_flow_store_ops sessions = {.slice = slice, .cut = cut, .follow = follow};
static const struct lb_flow_store_ops table = {.slice = slice,
					       .cut = cut,
					       .follow = follow,
					       .follows = LB_FLOW_NEW_CLIENT_LIMIT,
					       .is_last = true};

static void *run(void *loop)
{
	(void)lb_loop_run(loop);
	return NULL;
}

static void start(void)
{
	stores.count = all_cut = cut_when_done = 0;
	for (uint32_t i = 0; i < WORKERS; i++) {
		struct worker *w = &workers[i];

		*w = (struct worker){.store = {i ? &sessions : &table, &w->account, 0},
				     .flows = FLOWS};
		lb_flow_stores_add(&stores, &w->store, i);
		assert_int_equal(lb_loop_new(&w->account.loop), 0);
		assert_int_equal(pthread_create(&w->thread, NULL, run, w->account.loop), 0);
	}
}

static void stop(void)
{
	for (uint32_t i = 0; i < WORKERS; i++) {
		lb_loop_stop(workers[i].account.loop);
		pthread_join(workers[i].thread, NULL);
		lb_loop_free(workers[i].account.loop);
	}
}

static void a_cut_takes_a_slice_of_each_iteration_and_returns_after_the_last_flow(void **state)
{
	start();
	assert_int_equal(lb_flows_visit(&stores, LB_FLOW_CUTTER(LB_FLOWS_ALL, LB_REASON_KILLED)),
			 WORKERS * FLOWS);
	for (uint32_t i = 0; i < WORKERS; i++)
		assert_int_equal(workers[i].flows, 0);
	stop();
	for (uint32_t i = 0; i < WORKERS; i++)
		assert_int_equal(workers[i].iterations, FLOWS / PER_SLICE);
}

static void on_done(void *arg)
{
	cut_when_done += all_cut;
}

static void the_last_store_follows_the_others_and_done_follows_all_once(void **state)
{
	struct lb_flow_visit v;

	start();
	lb_flow_visit_start(&v, &stores, LB_FLOW_CUTTER(LB_FLOWS_ALL, LB_REASON_KILLED), on_done);
	lb_flow_visit_wait(&v);
	stop();
	assert_int_equal(workers[0].first, (WORKERS - 1) * FLOWS);
	assert_int_equal(cut_when_done, WORKERS * FLOWS);
	assert_int_equal(lb_flow_visit_wait(&v), 0);
}

static void a_change_comes_only_to_the_stores_that_follow_it(void **state)
{
	start();
	lb_flows_follow(&stores, LB_FLOWS_ALL, LB_FLOW_NEW_TIMEOUTS);
	lb_flows_follow(&stores, LB_FLOWS_ALL, LB_FLOW_NEW_CLIENT_LIMIT);
	stop();
	for (uint32_t i = 0; i < WORKERS; i++)
		assert_int_equal(workers[i].followed, i ? 0 : FLOWS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(
			a_cut_takes_a_slice_of_each_iteration_and_returns_after_the_last_flow),
		cmocka_unit_test(the_last_store_follows_the_others_and_done_follows_all_once),
		cmocka_unit_test(a_change_comes_only_to_the_stores_that_follow_it),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
