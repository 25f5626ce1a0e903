/* SPDX-License-Identifier: MIT */
#include "backend/check/history.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define SECOND 1000ull
#define MINUTE (60 * SECOND)

static struct lb_check_history history;
static struct lb_probe probe;
static const char *cause;
static uint64_t now;

static int setup(void **state)
{
	history = (struct lb_check_history){0};
	probe = (struct lb_probe){0};
	now = 5;
	return 0;
}

static struct lb_check_manner manner(void)
{
	return lb_check_history_manner(&history, true, now);
}

static enum lb_probe_result check(enum lb_probe_result result)
{
	cause = result == LB_PROBE_GOOD ? NULL : "late";
	probe.answer.manner = manner();
	return lb_check_history_note(&history, &probe, result, &cause, now);
}

/* Makes a check that the server denies. Returns for how long the next ones are modest. */
static uint64_t deny(void)
{
	uint64_t begin = now;

	probe.answer.denied = true;
	check(LB_PROBE_GOOD);
	probe.answer.denied = false;
	for (; manner().modest; now += SECOND)
		check(LB_PROBE_GOOD);
	return now - begin;
}

static void denied_checks_become_rare_until_one_gets_in(void **state)
{
	static const uint64_t minutes[] = {15, 15, 30, 60, 120, 240, 480, 960, 1440, 1440};

	for (size_t i = 0; i < sizeof(minutes) / sizeof(*minutes); i++)
		assert_int_equal(deny(), minutes[i] * MINUTE);
	check(LB_PROBE_GOOD);
	assert_true(manner().proven);
	assert_int_equal(deny(), 30 * SECOND);
	assert_int_equal(deny(), 15 * MINUTE);
}

static void holds_repeat_the_result_and_grow_up_to_two_minutes(void **state)
{
	static const uint64_t seconds[] = {0, 1, 3, 7, 15, 31, 63, 120, 120};

	for (size_t i = 0; i < sizeof(seconds) / sizeof(*seconds); i++) {
		uint64_t begin = now += SECOND;

		probe.left = i + 1;
		check(LB_PROBE_BAD);
		probe.left = 0;
		assert_false(lb_check_history_manner(&history, false, now).holds);
		for (; manner().holds; now += SECOND) {
			assert_int_equal(check(LB_PROBE_GOOD), LB_PROBE_BAD);
			assert_string_equal(cause, "late");
		}
		assert_int_equal(now - begin, seconds[i] * SECOND);
	}
}

static void a_failed_connect_ends_a_hold(void **state)
{
	probe.left = 1;
	check(LB_PROBE_BAD);
	now += MINUTE;
	check(LB_PROBE_BAD);
	assert_true(manner().holds);
	probe.left = 0;
	check(LB_PROBE_BAD);
	assert_false(manner().holds);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(denied_checks_become_rare_until_one_gets_in, setup),
		cmocka_unit_test_setup(holds_repeat_the_result_and_grow_up_to_two_minutes, setup),
		cmocka_unit_test_setup(a_failed_connect_ends_a_hold, setup),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
