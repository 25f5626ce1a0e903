/* SPDX-License-Identifier: MIT */
#include "backend/recent.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#define START_MS 1000u

static uint64_t mean_of(const struct lb_recent *r)
{
	uint64_t mean = 0;

	assert_true(lb_recent_mean(r, &mean));
	return mean;
}

static void without_a_value_there_is_no_mean(void **state)
{
	struct lb_recent r = {0};
	uint64_t mean;

	assert_false(lb_recent_mean(&r, &mean));
	lb_recent_add(&r, 0, START_MS);
	assert_int_equal(mean_of(&r), 0);
}

static void the_mean_covers_two_periods_and_no_more(void **state)
{
	struct lb_recent r = {0};

	lb_recent_add(&r, 700, START_MS);
	lb_recent_add(&r, 900, START_MS + LB_RECENT_PERIOD_MS - 1);
	assert_int_equal(mean_of(&r), 800);
	lb_recent_add(&r, 2, START_MS + LB_RECENT_PERIOD_MS);
	assert_int_equal(mean_of(&r), 534);
	lb_recent_add(&r, 4, START_MS + 2 * LB_RECENT_PERIOD_MS);
	assert_int_equal(mean_of(&r), 3);
}

static void values_before_a_pause_are_forgotten(void **state)
{
	struct lb_recent r = {0};

	lb_recent_add(&r, 800, START_MS);
	lb_recent_add(&r, 1, START_MS + 2 * LB_RECENT_PERIOD_MS);
	assert_int_equal(mean_of(&r), 1);
}

static void a_million_values_keep_the_mean_within_a_thousandth(void **state)
{
	struct lb_recent r = {0};

	for (int i = 0; i < 1000000; i++)
		lb_recent_add(&r, i % 2 ? 700001 : 900001, START_MS);
	assert_in_range(mean_of(&r), 799200, 800800);
}

static void the_largest_value_still_fits_into_json(void **state)
{
	struct lb_recent r = {0};

	lb_recent_add(&r, UINT64_MAX, START_MS);
	assert_int_equal(mean_of(&r), INT64_MAX);
}

static void an_inherited_mean_lasts_until_the_first_value(void **state)
{
	struct lb_recent r = {0};

	lb_recent_inherit(&r, 800);
	assert_int_equal(mean_of(&r), 800);
	lb_recent_add(&r, 2, START_MS);
	lb_recent_inherit(&r, 900);
	assert_int_equal(mean_of(&r), 2);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(without_a_value_there_is_no_mean),
		cmocka_unit_test(the_mean_covers_two_periods_and_no_more),
		cmocka_unit_test(values_before_a_pause_are_forgotten),
		cmocka_unit_test(a_million_values_keep_the_mean_within_a_thousandth),
		cmocka_unit_test(the_largest_value_still_fits_into_json),
		cmocka_unit_test(an_inherited_mean_lasts_until_the_first_value),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
