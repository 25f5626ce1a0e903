/* SPDX-License-Identifier: MIT */
#include "backend/passive_health.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static const struct lb_passive_health_config config = {.enabled = true,
						       .failures = 3,
						       .window_ms = 1000,
						       .eject_ms = 500,
						       .backoff = true,
						       .max_ejected_percent = 50};

#define NOBODY 0

/* Notes <times> failed flows that no client can have caused. */
static bool fails(struct lb_passive *p, int times, uint64_t now_ms)
{
	bool out = false;

	for (int i = 0; i < times; i++)
		out = lb_passive_note(p, &config, NOBODY, now_ms);
	return out;
}

static void so_many_failures_within_the_window_take_it_out(void **state)
{
	struct lb_passive p;

	assert_int_equal(lb_passive_init(&p, &config), 0);
	assert_false(fails(&p, 1, 0));
	assert_false(fails(&p, 1, 600));
	assert_false(fails(&p, 1, 1001));
	/* The failures at 600, 1001 and 1600 ms are within one second. */
	assert_true(fails(&p, 1, 1600));
	lb_passive_fini(&p);
	assert_int_equal(lb_passive_init(&p, &config), 0);
	assert_true(fails(&p, 1000, 5));
	lb_passive_fini(&p);
}

static void a_client_counts_once_within_the_window(void **state)
{
	struct lb_passive p;

	assert_int_equal(lb_passive_init(&p, &config), 0);
	for (uint64_t now = 0; now < 100000; now += 10)
		assert_false(lb_passive_note(&p, &config, 7, now));
	assert_false(lb_passive_note(&p, &config, 8, 100000));
	assert_false(lb_passive_note(&p, &config, 7, 100000));
	assert_true(lb_passive_note(&p, &config, 9, 100000));
	lb_passive_fini(&p);
}

static void one_client_alone_is_never_enough(void **state)
{
	struct lb_passive_health_config once = config;
	struct lb_passive p;

	once.failures = 1;
	assert_int_equal(lb_passive_init(&p, &once), 0);
	for (uint64_t now = 0; now < 100000; now += 10)
		assert_false(lb_passive_note(&p, &once, 7, now));
	assert_true(lb_passive_note(&p, &once, 8, 100000));
	lb_passive_return(&p, &once, 100000);
	assert_true(lb_passive_note(&p, &once, NOBODY, 100000));
	lb_passive_fini(&p);
}

static void it_stays_out_twice_as_long_each_time_in_a_row(void **state)
{
	const uint64_t want[] = {500, 1000, 2000, 4000, 8000, 16000, 32000, 32000};
	struct lb_passive p;
	uint64_t now = 7;

	assert_int_equal(lb_passive_init(&p, &config), 0);
	for (size_t i = 0; i < sizeof(want) / sizeof(*want); i++) {
		assert_true(fails(&p, 3, now));
		assert_int_equal(lb_passive_eject(&p, &config, false, now), want[i]);
		assert_false(fails(&p, 3, now));
		now += want[i];
		lb_passive_return(&p, &config, now);
		/* After an ejection, a backend starts without failures. */
		assert_false(fails(&p, 2, now));
	}
	/*
	 * The backend has been healthy for as long as it was ejected, so the next ejection is
	 * short.
	 */
	now += 32000;
	assert_true(fails(&p, 3, now));
	assert_int_equal(lb_passive_eject(&p, &config, false, now), 500);
	lb_passive_fini(&p);
}

static void without_backoff_every_ejection_lasts_as_long(void **state)
{
	struct lb_passive_health_config even = config;
	struct lb_passive p;

	even.backoff = false;
	assert_int_equal(lb_passive_init(&p, &even), 0);
	for (uint64_t now = 0; now < 5000; now += 500) {
		assert_int_equal(lb_passive_eject(&p, &even, false, now), 500);
		lb_passive_return(&p, &even, now + 500);
	}
	lb_passive_fini(&p);
}

static void never_all_are_out(void **state)
{
	struct lb_passive_health_config c = config;

	assert_int_equal(lb_passive_most(&c, 10), 5);
	assert_int_equal(lb_passive_most(&c, 2), 1);
	assert_int_equal(lb_passive_most(&c, 1), 0);
	c.max_ejected_percent = 100;
	assert_int_equal(lb_passive_most(&c, 10), 9);
	c.max_ejected_percent = 10;
	assert_int_equal(lb_passive_most(&c, 3), 1);
	c.max_ejected_percent = 0;
	assert_int_equal(lb_passive_most(&c, 10), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(so_many_failures_within_the_window_take_it_out),
		cmocka_unit_test(a_client_counts_once_within_the_window),
		cmocka_unit_test(one_client_alone_is_never_enough),
		cmocka_unit_test(it_stays_out_twice_as_long_each_time_in_a_row),
		cmocka_unit_test(without_backoff_every_ejection_lasts_as_long),
		cmocka_unit_test(never_all_are_out),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
