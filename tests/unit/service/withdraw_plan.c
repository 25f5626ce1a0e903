/* SPDX-License-Identifier: MIT */
/* The order in which a node leaves, and that a stop never waits for ever. */
#include "service/withdraw_plan.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/hash.h"

#define STEP_MS 250u

static struct lb_withdraw_plan plan;
static struct lb_withdraw_facts facts;
static uint64_t now_ms;

/* A node with a living heir, whose keepalived tracks /sourcez. */
static int begin(void **state)
{
	now_ms = 1;
	facts = (struct lb_withdraw_facts){.quiet_ms = LB_WITHDRAW_QUIET_MS,
					   .movable = 5,
					   .bound = 2,
					   .has_heir = true,
					   .holds_sources = true,
					   .tracked = true};
	lb_withdraw_plan_begin(&plan, LB_WITHDRAW_DIVERTING, now_ms);
	lb_withdraw_plan_step(&plan, &facts, now_ms);
	return 0;
}

static void pass(uint64_t ms)
{
	for (uint64_t end_ms = now_ms + ms; now_ms < end_ms;) {
		now_ms += STEP_MS;
		lb_withdraw_plan_step(&plan, &facts, now_ms);
	}
}

#define assert_plan(in_phase, waits_for, is_blocked)                      \
	do {                                                              \
		assert_int_equal(plan.phase, LB_WITHDRAW_##in_phase);     \
		assert_int_equal(plan.wait, LB_WITHDRAW_FOR_##waits_for); \
		assert_int_equal(plan.blocked, is_blocked);               \
	} while (0)

static void release(void)
{
	facts.bound = 0;
	facts.settled = true;
	pass(LB_WITHDRAW_QUIET_MS + STEP_MS);
}

static void the_sources_go_last(void **state)
{
	facts.new_clients = true;
	pass(5000);
	facts.new_clients = false;
	pass(LB_WITHDRAW_QUIET_MS - STEP_MS);
	assert_plan(DIVERTING, CLIENTS, false);
	pass(3600 * 1000);
	assert_plan(DRAINING, FLOWS, false);
	/* The copies of the beginning are stale by now. */
	facts.bound = 0;
	facts.settled = true;
	pass(STEP_MS);
	assert_plan(COPYING, COPIES, false);
	pass(STEP_MS);
	assert_plan(RELEASING, SOURCES, false);
	facts.holds_sources = false;
	pass(STEP_MS);
	assert_plan(RELEASING, HANDOVER, false);
	facts.movable = 0;
	pass(STEP_MS);
	assert_plan(RELEASING, NOTHING, false);
}

static void without_a_tracker_fresh_copies_are_enough(void **state)
{
	facts.tracked = false;
	release();
	assert_plan(RELEASING, NOTHING, false);
}

static void a_node_that_has_left_takes_that_back_when_clients_come(void **state)
{
	facts.tracked = false;
	release();
	facts.new_clients = true;
	pass(STEP_MS);
	assert_plan(RELEASING, CLIENTS, false);
	facts.new_clients = false;
	facts.bound = 1;
	pass(LB_WITHDRAW_QUIET_MS);
	assert_plan(RELEASING, FLOWS, false);
}

static void clients_that_keep_coming_block_even_after_the_deadline(void **state)
{
	facts.new_clients = facts.has_deadline = facts.overdue = true;
	pass(LB_WITHDRAW_PATIENCE_MS);
	assert_plan(DIVERTING, CLIENTS, false);
	pass(LB_WITHDRAW_QUIET_MS);
	assert_plan(DIVERTING, CLIENTS, true);
}

static void a_long_shutdown_delay_is_no_blockage(void **state)
{
	facts.quiet_ms = 60000;
	pass(facts.quiet_ms - STEP_MS);
	assert_plan(DIVERTING, CLIENTS, false);
}

/* As when `lbctl leave` comes while a reload waits for a name server. */
static void time_before_the_first_step_is_not_quiet(void **state)
{
	facts = (struct lb_withdraw_facts){.quiet_ms = LB_WITHDRAW_QUIET_MS};
	lb_withdraw_plan_begin(&plan, LB_WITHDRAW_DIVERTING, now_ms);
	now_ms += 2 * LB_WITHDRAW_QUIET_MS;
	pass(LB_WITHDRAW_QUIET_MS);
	assert_plan(DIVERTING, CLIENTS, false);
	pass(STEP_MS);
	assert_plan(RELEASING, NOTHING, false);
}

static void a_source_that_stays_blocks(void **state)
{
	release();
	pass(LB_WITHDRAW_PATIENCE_MS);
	assert_plan(RELEASING, SOURCES, true);
}

static void the_sources_stay_when_the_heir_is_lost(void **state)
{
	release();
	facts.has_heir = false;
	pass(LB_WITHDRAW_HEIR_MS - STEP_MS);
	assert_plan(RELEASING, HEIR, false);
	pass(STEP_MS);
	assert_plan(DRAINING, HEIR, true);
	facts.has_deadline = true;
	pass(STEP_MS);
	assert_plan(DRAINING, HEIR, false);
	facts.has_heir = true;
	pass(2 * STEP_MS);
	assert_plan(RELEASING, SOURCES, false);
}

static void a_node_that_only_passes_waits_for_all_flows(void **state)
{
	facts = (struct lb_withdraw_facts){.quiet_ms = LB_WITHDRAW_QUIET_MS, .bound = 1};
	pass(3600 * 1000);
	assert_plan(DRAINING, FLOWS, false);
	facts.bound = 0;
	pass(STEP_MS);
	assert_plan(RELEASING, NOTHING, false);
}

static bool holds_stop(void)
{
	return lb_withdraw_plan_holds_stop(&plan, &facts, now_ms);
}

static void a_stop_waits_for_an_untracked_source_until_its_time_is_over(void **state)
{
	plan.stops = true;
	facts.tracked = false;
	release();
	assert_true(holds_stop());
	facts.overdue = true;
	assert_false(holds_stop());
	facts.holds_sources = false;
	assert_true(holds_stop());
}

static void a_stop_without_flows_accepts_clients_until_they_go_elsewhere(void **state)
{
	plan.stops = facts.new_clients = true;
	facts.movable = facts.bound = 0;
	pass(LB_WITHDRAW_QUIET_MS);
	assert_true(holds_stop());
	facts.tracked = false;
	assert_false(holds_stop());
	facts.tracked = facts.overdue = true;
	assert_false(holds_stop());
	facts.overdue = facts.new_clients = false;
	pass(LB_WITHDRAW_QUIET_MS - STEP_MS);
	assert_true(holds_stop());
	pass(STEP_MS);
	assert_false(holds_stop());
}

static void a_stop_drains_when_all_nodes_leave(void **state)
{
	plan.stops = facts.overdue = true;
	facts.has_heir = false;
	pass(LB_WITHDRAW_HEIR_MS - STEP_MS);
	assert_true(holds_stop() && plan.phase < LB_WITHDRAW_RELEASING);
	pass(STEP_MS);
	assert_true(!holds_stop() && plan.phase < LB_WITHDRAW_RELEASING);
}

/* Whatever happens after its drain time, a stop ends. */
static void no_facts_hold_a_stop_for_ever(void **state)
{
	const uint64_t most_ms = LB_WITHDRAW_STOP_COPIES_MS + LB_WITHDRAW_HEIR_MS +
				 LB_WITHDRAW_STOP_HANDOVER_MS + 2 * STEP_MS;
	uint64_t seed = 57;

	for (int round = 0; round < 20000; round++) {
		/* Most facts keep their value during a round. */
		uint64_t usual = lb_random_next(&seed), flips = lb_random_next(&seed);

		(void)begin(state);
		plan.stops = facts.has_deadline = facts.overdue = true;
		do {
			uint64_t bits = usual ^ (lb_random_next(&seed) & flips & flips >> 8);

			facts.movable = bits & 1;
			facts.bound = bits & 2;
			facts.new_clients = bits & 4;
			facts.has_heir = bits & 8;
			facts.settled = bits & 16;
			facts.holds_sources = bits & 32;
			facts.tracked = bits & 64;
			pass(STEP_MS);
			assert_in_range(now_ms, 0, 1 + most_ms);
		} while (holds_stop());
	}
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup(name, begin)
	const struct CMUnitTest tests[] = {
		TEST(the_sources_go_last),
		TEST(without_a_tracker_fresh_copies_are_enough),
		TEST(a_node_that_has_left_takes_that_back_when_clients_come),
		TEST(clients_that_keep_coming_block_even_after_the_deadline),
		TEST(a_long_shutdown_delay_is_no_blockage),
		TEST(time_before_the_first_step_is_not_quiet),
		TEST(a_source_that_stays_blocks),
		TEST(the_sources_stay_when_the_heir_is_lost),
		TEST(a_node_that_only_passes_waits_for_all_flows),
		TEST(a_stop_waits_for_an_untracked_source_until_its_time_is_over),
		TEST(a_stop_without_flows_accepts_clients_until_they_go_elsewhere),
		TEST(a_stop_drains_when_all_nodes_leave),
		TEST(no_facts_hold_a_stop_for_ever),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
