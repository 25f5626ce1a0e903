/* SPDX-License-Identifier: MIT */
#include "tcp/session/handshake_row.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define NOW (5ull * 1000000000u)
#define MS  1000000ull

static struct lb_handshake_row row;
static struct lb_list crowd[1000];

/*
 * Returns how many waiting sessions may make a step of <ns> in the event-loop iteration that began
 * at <turn_ns>.
 */
static uint32_t steps(uint64_t turn_ns, uint64_t ns)
{
	struct lb_list *node;
	uint32_t n = 0;

	while (n < 100000 && (node = lb_handshake_row_next(&row, turn_ns))) {
		lb_handshake_row_stepped(&row, turn_ns, ns);
		/* The session needs more steps later. */
		lb_list_append(&row.waiting, node);
		n++;
	}
	return n;
}

/*
 * Fills the row with waiting sessions. The iteration at NOW has already made all its steps, of 1 ms
 * each.
 */
static int fill(void **state)
{
	lb_handshake_row_init(&row);
	if (!lb_handshake_row_is_free(&row, NOW))
		return -1;
	for (size_t i = 0; i < LB_ARRAY_SIZE(crowd); i++)
		lb_list_append(&row.waiting, &crowd[i]);
	return steps(NOW, MS) != LB_HANDSHAKE_STEPS;
}

static void a_turn_has_few(void **state)
{
	assert_int_equal(steps(NOW, MS), 0);
	assert_int_equal(steps(NOW + LB_HANDSHAKE_STEPS * MS, MS), LB_HANDSHAKE_STEPS);
}

static void who_comes_first_is_first_and_newcomers_wait(void **state)
{
	uint64_t turn_ns = NOW;

	/* fill() has already served the first sessions. */
	for (size_t i = LB_HANDSHAKE_STEPS; i < LB_ARRAY_SIZE(crowd); i++) {
		struct lb_list *node;

		assert_false(lb_handshake_row_is_free(&row, turn_ns));
		while (!(node = lb_handshake_row_next(&row, turn_ns)))
			assert_false(lb_handshake_row_is_free(&row, turn_ns += MS));
		assert_ptr_equal(node, &crowd[i]);
		lb_handshake_row_stepped(&row, turn_ns, MS);
	}
}

static void nobody_waits_in_an_empty_row(void **state)
{
	lb_handshake_row_init(&row);
	for (int i = 0; i < LB_HANDSHAKE_STEPS; i++) {
		assert_true(lb_handshake_row_is_free(&row, NOW));
		lb_handshake_row_stepped(&row, NOW, MS);
	}
	assert_false(lb_handshake_row_is_free(&row, NOW));
	assert_true(lb_handshake_row_is_free(&row, NOW + MS));
	assert_null(lb_handshake_row_next(&row, NOW + MS));
}

/*
 * Such steps belong, for example, to the TLS handshake with the backend of a client that has
 * already waited.
 */
static void steps_of_those_who_need_not_wait_count_too(void **state)
{
	const uint64_t turn_ns = NOW + LB_HANDSHAKE_STEPS * MS;

	for (int i = 0; i < LB_HANDSHAKE_STEPS - 1; i++)
		lb_handshake_row_stepped(&row, turn_ns, MS);
	assert_int_equal(steps(turn_ns, MS), 1);
}

static void a_long_turn_is_followed_by_as_much(void **state)
{
	/*
	 * An iteration may spend as much time on steps as the one before spent on other work. The
	 * steps of the one before do not count.
	 */
	assert_int_equal(steps(NOW + (LB_HANDSHAKE_STEPS + 20) * MS, MS), 20);
	assert_int_equal(steps(NOW + (LB_HANDSHAKE_STEPS + 20 + 20 + 5) * MS, MS / 10), 50);
}

/* The loop may have slept during that time. */
static void a_turn_for_which_nobody_waited_is_not_work(void **state)
{
	const uint64_t turn_ns = NOW + 1000 * MS;

	lb_list_init(&row.waiting);
	assert_true(lb_handshake_row_is_free(&row, turn_ns));
	lb_list_append(&row.waiting, &crowd[0]);
	assert_int_equal(steps(turn_ns, MS), LB_HANDSHAKE_STEPS);
}

/*
 * A step may take longer than the time that is left, or no time by the clock. Neither must allow
 * more steps.
 */
static void a_step_may_be_long_or_take_nothing(void **state)
{
	assert_int_equal(steps(NOW + MS, 1000 * MS), LB_HANDSHAKE_STEPS);
	assert_int_equal(steps(NOW + 2 * MS, 0), LB_HANDSHAKE_STEPS);
}

static void each_gets_half_of_what_there_is(void **state)
{
	uint64_t now = NOW + LB_HANDSHAKE_STEPS * MS, others = 0, spent = 0;

	for (int turn = 0; turn < 100; turn++) {
		uint64_t stepped = steps(now, MS / 4) * MS / 4;

		spent += stepped;
		others += 100 * MS;
		now += stepped + 100 * MS;
	}
	assert_in_range(spent, others * 97 / 100, others * 103 / 100);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup(name, fill)
	const struct CMUnitTest tests[] = {
		TEST(a_turn_has_few),
		TEST(who_comes_first_is_first_and_newcomers_wait),
		TEST(nobody_waits_in_an_empty_row),
		TEST(steps_of_those_who_need_not_wait_count_too),
		TEST(a_long_turn_is_followed_by_as_much),
		TEST(a_turn_for_which_nobody_waited_is_not_work),
		TEST(a_step_may_be_long_or_take_nothing),
		TEST(each_gets_half_of_what_there_is),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
