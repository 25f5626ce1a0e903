/* SPDX-License-Identifier: MIT */
/*
 * A scrape of the metrics over more sessions than a worker may visit in one event-loop iteration.
 */
#include "flow/collect.h"

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "tcp/session/session.h"

#define SLICE      (LB_FLOW_SLICE / LB_FLOW_PRICE_OF_LOOK)
#define SESSIONS   (3 * SLICE + 7)
#define BYTES_UP   700u
#define DIRECTIONS 2

struct fixture {
	struct lb_flow_env env;
	struct lb_flow_limits limits;
	struct lb_counters counters[1], sums[1];
	struct lb_rule rule;
	struct lb_session *sessions;
	struct lb_task every_iteration;
	unsigned int iterations, asked, asked_most;
	int result;
};

static struct fixture fx;

/* --- a forwarding path that notes how often it is asked --------------------------------------- */

static uint64_t noted_bytes(const struct lb_pair *p, unsigned int d)
{
	fx.asked++;
	return d == LB_LEG_CLIENT ? BYTES_UP : 0;
}

static uint64_t noted_first_ns(const struct lb_pair *p)
{
	return 0;
}

static const struct lb_carrier noted = {.bytes = noted_bytes, .first_ns = noted_first_ns};

static void on_iteration(struct lb_task *t)
{
	if (fx.asked > fx.asked_most)
		fx.asked_most = fx.asked;
	fx.asked = 0;
	fx.iterations++;
	lb_loop_again(fx.env.carrier.loop, t, on_iteration);
}

/* --- fixture ---------------------------------------------------------------------------------- */

static int setup(void **state)
{
	memset(&fx, 0, sizeof(fx));
	assert_int_equal(lb_loop_new(&fx.env.carrier.loop), 0);
	fx.env.account.loop = fx.env.carrier.loop;
	lb_list_init(&fx.env.sessions);
	lb_list_init(&fx.env.walks);
	fx.env.store = (struct lb_flow_store){&lb_session_store_ops, &fx.env.account, 0};
	lb_flow_stores_add(&fx.limits.stores, &fx.env.store, 0);
	fx.env.limits = &fx.limits;
	fx.env.account.counters = fx.counters;
	fx.sessions = calloc(SESSIONS, sizeof(*fx.sessions));
	assert_non_null(fx.sessions);
	for (unsigned int i = 0; i < SESSIONS; i++) {
		struct lb_session *s = &fx.sessions[i];

		s->env = &fx.env;
		s->rule = s->served_by = &fx.rule;
		s->carrying = true;
		s->pair.carrier = &noted;
		lb_list_append(&fx.env.sessions, &s->node);
	}
	return 0;
}

static int teardown(void **state)
{
	lb_loop_again_cancel(fx.env.carrier.loop, &fx.every_iteration);
	lb_loop_free(fx.env.carrier.loop);
	free(fx.sessions);
	return 0;
}

static void *ask(void *arg)
{
	fx.result = lb_collect(&fx.limits.stores, &fx.env.account, fx.sums, 1);
	lb_loop_stop(fx.env.carrier.loop);
	return NULL;
}

/* --- tests ------------------------------------------------------------------------------------ */

static void a_scrape_takes_a_slice_of_each_iteration_and_is_exact(void **state)
{
	pthread_t asker;

	lb_loop_again(fx.env.carrier.loop, &fx.every_iteration, on_iteration);
	assert_int_equal(pthread_create(&asker, NULL, ask, NULL), 0);
	assert_int_equal(lb_loop_run(fx.env.carrier.loop), 0);
	pthread_join(asker, NULL);
	assert_int_equal(fx.result, 0);
	assert_int_equal(fx.sums[0].bytes[0], (uint64_t)SESSIONS * BYTES_UP);
	assert_true(fx.iterations > SESSIONS / SLICE);
	/*
	 * The task that notes the number of calls may run before a slice, or after the next one. So
	 * it may see two slices at once.
	 */
	assert_in_range(fx.asked_most, 1, 2 * DIRECTIONS * SLICE);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(
			a_scrape_takes_a_slice_of_each_iteration_and_is_exact, setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
