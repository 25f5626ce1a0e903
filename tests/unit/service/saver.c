/* SPDX-License-Identifier: MIT */
/* The saver bounds its writes, repeats those that fail, and tells at its stop what is still due. */
#include "service/saver.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "loop/completion.h"

static void test_endless_flapping_gets_one_write_in_a_period(void **state)
{
	uint64_t paid_ms = 0, now_ms = 5000;

	for (int round = 0; round < 2; round++) {
		for (unsigned int i = 0; i < LB_SAVER_BURST; i++)
			assert_int_equal(lb_saver_book(&paid_ms, now_ms), 0);
		for (int i = 0; i < 1000; i++, now_ms += LB_SAVER_PERIOD_MS)
			assert_int_equal(lb_saver_book(&paid_ms, now_ms), LB_SAVER_PERIOD_MS);
		/* A long calm earns one burst, and no more. */
		now_ms += 3600000;
	}
}

struct disk {
	unsigned int failures;
	struct lb_completion tried;
};

static bool save(void *arg)
{
	struct disk *d = arg;
	bool works = !d->failures;

	d->failures -= !works;
	lb_complete(&d->tried);
	return works;
}

/* Asks once, and returns whether a save is still due after so many <tries>. */
static bool is_due_after(unsigned int failures, unsigned int tries)
{
	struct disk d = {failures, LB_COMPLETION_INIT};
	struct lb_saver *s;
	bool due;

	assert_int_equal(lb_saver_new(&s, save, &d), 0);
	assert_int_equal(lb_saver_start(s), 0);
	lb_saver_ask(s);
	lb_completion_wait(&d.tried, tries);
	due = lb_saver_stop(s);
	lb_saver_free(&s);
	return due;
}

static void test_a_save_stays_due_until_it_works(void **state)
{
	assert_false(is_due_after(0, 1));
	assert_false(is_due_after(1, 2));
	assert_true(is_due_after(1000, 1));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_endless_flapping_gets_one_write_in_a_period),
		cmocka_unit_test(test_a_save_stays_due_until_it_works),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
