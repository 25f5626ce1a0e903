/* SPDX-License-Identifier: MIT */
/* When a drain closes the flows that look idle. */
#include "backend/failover/drain_plan.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#define NOW   1000000u
#define USUAL 5000u
#define LAST  LB_DRAIN_LAST_MS

static struct lb_drain_plan plan(uint64_t deadline_ms, uint64_t idle_ms, uint64_t wait_ms)
{
	struct lb_drain_plan p = {0};

	lb_drain_plan_set(&p, &(struct lb_drain_terms){deadline_ms, idle_ms, wait_ms}, NOW);
	return p;
}

static uint64_t silence(struct lb_drain_plan p, uint64_t after_ms)
{
	return lb_drain_plan_silence_ms(&p, USUAL, NOW + after_ms);
}

/* A command that waits for <wait_ms> in all asks after <after_ms>. */
static uint64_t ask(struct lb_drain_plan *p, uint64_t wait_ms, uint64_t after_ms)
{
	lb_drain_plan_await(p, wait_ms - after_ms, 0, NOW + after_ms);
	return silence(*p, after_ms);
}

static void without_a_time_the_file_sets_the_silence(void **state)
{
	const struct lb_drain_plan p = plan(LB_DRAIN_OPEN, 0, 0);

	assert_int_equal(silence(p, 0), USUAL);
	assert_int_equal(lb_drain_plan_silence_ms(&p, 0, NOW), LB_DRAIN_NEVER);
}

static void idle_flows_live_until_just_before_the_deadline(void **state)
{
	const struct lb_drain_plan p = plan(60000, 0, 0);

	assert_int_equal(silence(p, 60000 - LAST - 1), LB_DRAIN_NEVER);
	assert_int_equal(silence(p, 60000 - LAST), LB_DRAIN_ENDS);
	assert_int_equal(silence(p, 70000), LB_DRAIN_ENDS);
}

static void a_wait_closes_them_just_before_it_ends_whatever_the_file_says(void **state)
{
	struct lb_drain_plan p = plan(LB_DRAIN_OPEN, 0, 30000);

	assert_int_equal(silence(p, 0), LB_DRAIN_NEVER);
	assert_int_equal(ask(&p, 30000, 30000 - LAST - 1), LB_DRAIN_NEVER);
	assert_int_equal(ask(&p, 30000, 30000 - LAST), LB_DRAIN_ENDS);
	assert_int_equal(lb_drain_plan_silence_ms(&p, 0, NOW + 29999), LB_DRAIN_ENDS);
	assert_int_equal(lb_drain_plan_silence_ms(&p, 0, NOW + 30000), LB_DRAIN_NEVER);
	assert_int_equal(silence(p, 30000), USUAL);
}

static void many_flows_are_closed_earlier(void **state)
{
	struct lb_drain_plan p = plan(LB_DRAIN_OPEN, 0, 60000);

	lb_drain_plan_await(&p, 20000, lb_drain_work_ms(100000), NOW + 40000);
	/* Fewer flows are left at the next question, but the work goes on. */
	assert_int_equal(ask(&p, 60000, 41000), LB_DRAIN_ENDS);
}

static void an_interrupted_wait_keeps_them_for_its_whole_time(void **state)
{
	struct lb_drain_plan p = plan(LB_DRAIN_OPEN, 0, 30000);

	lb_drain_plan_set(&p, &(struct lb_drain_terms){.deadline_ms = LB_DRAIN_OPEN}, NOW + 1000);
	assert_int_equal(silence(p, 29999), LB_DRAIN_NEVER);
	assert_int_equal(ask(&p, 600000, 2000), LB_DRAIN_NEVER);
	assert_int_equal(silence(p, 31000), LB_DRAIN_NEVER);
}

static void the_shortest_time_gets_its_result_and_the_others_go_on(void **state)
{
	struct lb_drain_plan waits = plan(LB_DRAIN_OPEN, 0, 600000), cuts = plan(600000, 0, 0);

	assert_int_equal(ask(&waits, 30000, 29000), LB_DRAIN_ENDS);
	assert_int_equal(silence(waits, 30000), LB_DRAIN_NEVER);
	assert_int_equal(ask(&cuts, 30000, 29000), LB_DRAIN_ENDS);
	assert_int_equal(silence(cuts, 30000), LB_DRAIN_NEVER);
}

static void an_option_wins_over_all_times(void **state)
{
	struct lb_drain_plan never = plan(LB_DRAIN_NEVER, 0, 30000);
	struct lb_drain_plan keeps = plan(LB_DRAIN_OPEN, LB_DRAIN_NEVER, 30000);

	assert_int_equal(ask(&never, 30000, 29999), LB_DRAIN_NEVER);
	assert_int_equal(ask(&keeps, 30000, 29999), LB_DRAIN_NEVER);
	assert_int_equal(silence(plan(60000, 2000, 30000), 0), 2000);
	assert_int_equal(silence(plan(LB_DRAIN_NEVER, 2000, 0), 0), 2000);
}

static void the_terms_carry_a_plan_on(void **state)
{
	const struct lb_drain_plan p = plan(60000, 2000, 30000), open = plan(LB_DRAIN_OPEN, 0, 0);
	const struct lb_drain_terms t = lb_drain_plan_terms(&p, NOW + 10000);

	assert_memory_equal(&t, (&(struct lb_drain_terms){50000, 2000, 20000}), sizeof(t));
	assert_int_equal(lb_drain_plan_terms(&p, NOW + 70000).deadline_ms, 0);
	assert_int_equal(lb_drain_plan_terms(&open, NOW + 1).deadline_ms, LB_DRAIN_OPEN);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(without_a_time_the_file_sets_the_silence),
		cmocka_unit_test(idle_flows_live_until_just_before_the_deadline),
		cmocka_unit_test(a_wait_closes_them_just_before_it_ends_whatever_the_file_says),
		cmocka_unit_test(many_flows_are_closed_earlier),
		cmocka_unit_test(an_interrupted_wait_keeps_them_for_its_whole_time),
		cmocka_unit_test(the_shortest_time_gets_its_result_and_the_others_go_on),
		cmocka_unit_test(an_option_wins_over_all_times),
		cmocka_unit_test(the_terms_carry_a_plan_on),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
