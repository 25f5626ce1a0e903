/* SPDX-License-Identifier: MIT */
#include "tcp/session/handshake_row.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define NOW (5ull * 1000000000u)
#define MS  1000000ull

/* Steps of 1 ms that every iteration has time for. */
#define STEPS ((uint32_t)(LB_HANDSHAKE_TURN_NS / MS))

static struct lb_handshake_row row;
static struct lb_list crowd[4000];
static uint32_t numbers[LB_ARRAY_SIZE(crowd)];

static uint32_t number_of(const struct lb_list *node)
{
	return numbers[node - crowd];
}

static void join(size_t i)
{
	numbers[i] = lb_handshake_row_join(&row, &crowd[i]);
}

static struct lb_list *next(uint64_t turn_ns)
{
	return lb_handshake_row_next(&row, turn_ns, number_of);
}

/* Returns the session whose turn it is. Its step takes no time. */
static size_t serve(void)
{
	struct lb_list *node = next(NOW);

	assert_non_null(node);
	return (size_t)(node - crowd);
}

/*
 * Returns how many waiting sessions may make a step of <ns> in the event-loop iteration that began
 * at <turn_ns>.
 */
static uint32_t steps(uint64_t turn_ns, uint64_t ns)
{
	struct lb_list *node;
	uint32_t n = 0;

	while (n < 100000 && (node = next(turn_ns))) {
		lb_handshake_row_stepped(&row, turn_ns, ns);
		/* The session needs more steps later. */
		join((size_t)(node - crowd));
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
		join(i);
	return steps(NOW, MS) != STEPS;
}

static void a_turn_has_few(void **state)
{
	assert_int_equal(steps(NOW, MS), 0);
	assert_int_equal(steps(NOW + STEPS * MS, MS), STEPS);
}

static void who_comes_first_is_first_and_newcomers_wait(void **state)
{
	uint64_t turn_ns = NOW;

	/* fill() has already served the first sessions. */
	for (size_t i = STEPS; i < LB_ARRAY_SIZE(crowd); i++) {
		struct lb_list *node;

		assert_false(lb_handshake_row_is_free(&row, turn_ns));
		while (!(node = next(turn_ns)))
			assert_false(lb_handshake_row_is_free(&row, turn_ns += MS));
		assert_ptr_equal(node, &crowd[i]);
		lb_handshake_row_stepped(&row, turn_ns, MS);
	}
}

static void nobody_waits_in_an_empty_row(void **state)
{
	lb_handshake_row_init(&row);
	for (uint32_t i = 0; i < STEPS; i++) {
		assert_true(lb_handshake_row_is_free(&row, NOW));
		lb_handshake_row_stepped(&row, NOW, MS);
	}
	assert_false(lb_handshake_row_is_free(&row, NOW));
	assert_true(lb_handshake_row_is_free(&row, NOW + MS));
	assert_null(next(NOW + MS));
}

/*
 * Such steps belong, for example, to the TLS handshake with the backend of a client that has
 * already waited.
 */
static void steps_of_those_who_need_not_wait_count_too(void **state)
{
	const uint64_t turn_ns = NOW + STEPS * MS;

	for (uint32_t i = 0; i < STEPS - 1; i++)
		lb_handshake_row_stepped(&row, turn_ns, MS);
	assert_int_equal(steps(turn_ns, MS), 1);
}

static void a_long_turn_is_followed_by_as_much(void **state)
{
	/*
	 * An iteration may spend as much time on steps as the one before spent on other work. The
	 * steps of the one before do not count.
	 */
	assert_int_equal(steps(NOW + (STEPS + 20) * MS, MS), 20);
	assert_int_equal(steps(NOW + (STEPS + 20 + 20 + 5) * MS, MS / 10), 50);
}

/* The loop may have slept during that time. */
static void a_turn_for_which_nobody_waited_is_not_work(void **state)
{
	const uint64_t turn_ns = NOW + 1000 * MS;

	lb_list_init(&row.numbered);
	assert_true(lb_handshake_row_is_free(&row, turn_ns));
	join(0);
	assert_int_equal(steps(turn_ns, MS), STEPS);
}

/*
 * A step may take longer than the time that is left, or no time by the clock. Neither must make
 * the iteration longer than it has to be.
 */
static void a_step_may_be_long_or_take_nothing(void **state)
{
	assert_int_equal(steps(NOW + MS, 1000 * MS), 1);
	assert_int_equal(steps(NOW + 2 * MS, 0), LB_HANDSHAKE_TURN_NS / LB_HANDSHAKE_STEP_MIN_NS);
}

static void each_gets_half_of_what_there_is(void **state)
{
	uint64_t now = NOW + STEPS * MS, others = 0, spent = 0;

	for (int turn = 0; turn < 100; turn++) {
		uint64_t stepped = steps(now, MS / 4) * MS / 4;

		spent += stepped;
		others += 100 * MS;
		now += stepped + 100 * MS;
	}
	assert_in_range(spent, others * 97 / 100, others * 103 / 100);
}

/* --- overload --------------------------------------------------------------------------------- */

static void half_done_ones_go_first_but_not_all_the_time(void **state)
{
	lb_handshake_row_init(&row);
	join(0);
	for (size_t i = 1; i < 100; i++)
		lb_handshake_row_join_half_done(&row, &crowd[i]);
	for (size_t i = 1; i <= LB_HANDSHAKE_FIRSTS; i++)
		assert_int_equal(serve(), i);
	assert_int_equal(serve(), 0);
	for (size_t i = LB_HANDSHAKE_FIRSTS + 1; i < 100; i++)
		assert_int_equal(serve(), i);
	assert_true(lb_handshake_row_is_empty(&row));
}

static void the_turn_of_one_that_left_goes_to_the_newest(void **state)
{
	static const size_t order[] = {0, 4, 2, 3};

	lb_handshake_row_init(&row);
	for (size_t i = 0; i < 5; i++)
		join(i);
	lb_list_remove(&crowd[1]);
	for (size_t i = 0; i < LB_ARRAY_SIZE(order); i++)
		assert_int_equal(serve(), order[i]);
	/* The number of the last one was never called, and must not disturb later sessions. */
	join(0);
	join(1);
	assert_int_equal(serve(), 0);
}

#define PATIENCE 60 /* steps of others that a client waits for */

/*
 * Three clients come for each step, and give up in time, except every <patient>th. Returns how many
 * were served in the first half of their patience. The numbers wrap around meanwhile.
 */
static size_t overload(size_t patient, size_t *longest)
{
	size_t early = 0;

	lb_handshake_row_init(&row);
	row.drawn = UINT32_MAX - 100;
	*longest = 0;
	for (size_t now = 0; now < 1000; now++) {
		size_t served;

		for (size_t i = 3 * now; i < 3 * now + 3; i++) {
			join(i);
			if (now >= PATIENCE && (i - 3 * PATIENCE) % patient)
				lb_list_remove(&crowd[i - 3 * PATIENCE]);
		}
		served = serve();
		/* In the order of arrival, with nobody leaving, it would be step <served>. */
		assert_true(now <= served);
		early += now - served / 3 < PATIENCE / 2;
		if (now - served / 3 > *longest)
			*longest = now - served / 3;
	}
	return early;
}

static void clients_are_served_long_before_they_give_up(void **state)
{
	size_t longest;

	assert_in_range(overload(SIZE_MAX, &longest), 800, 1000);
}

static void a_few_patient_clients_outlast_the_others(void **state)
{
	size_t longest;

	(void)overload(50, &longest);
	assert_in_range(longest, PATIENCE, PATIENCE + LB_HANDSHAKE_OLDEST_EVERY);
}

static void no_client_is_served_after_its_number(void **state)
{
	size_t longest;

	for (size_t patient = 1; patient < 10; patient++)
		(void)overload(patient, &longest);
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
		TEST(half_done_ones_go_first_but_not_all_the_time),
		TEST(the_turn_of_one_that_left_goes_to_the_newest),
		TEST(clients_are_served_long_before_they_give_up),
		TEST(a_few_patient_clients_outlast_the_others),
		TEST(no_client_is_served_after_its_number),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
