/* SPDX-License-Identifier: MIT */
/* completion: a thread waits until others have done their work, or until its time is up. */
#include "loop/completion.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/clock.h"

#define PIECES 1000u

struct work {
	struct lb_completion done;
	uint32_t pieces;
};

static void *do_the_work(void *arg)
{
	struct work *w = arg;

	for (uint32_t i = 0; i < PIECES; i++) {
		w->pieces++;
		lb_complete(&w->done);
	}
	return NULL;
}

static void the_wait_ends_with_the_last_piece(void **state)
{
	for (int limited = 0; limited < 2; limited++) {
		struct work w = {.done = LB_COMPLETION_INIT};
		pthread_t thread;

		assert_int_equal(pthread_create(&thread, NULL, do_the_work, &w), 0);
		if (limited)
			assert_true(lb_completion_wait_ms(&w.done, PIECES, 60000));
		else
			lb_completion_wait(&w.done, PIECES);
		assert_int_equal(w.pieces, PIECES);
		pthread_join(thread, NULL);
	}
}

static void a_late_piece_does_not_count_for_the_next_one(void **state)
{
	struct lb_completion c = LB_COMPLETION_INIT;
	uint64_t start_ms = lb_clock_ms();

	assert_false(lb_completion_wait_ms(&c, 1, 20));
	assert_true(lb_clock_ms() - start_ms >= 20);
	lb_complete(&c);
	assert_true(lb_completion_wait_ms(&c, 1, 0));
	assert_false(lb_completion_wait_ms(&c, 2, 0));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_wait_ends_with_the_last_piece),
		cmocka_unit_test(a_late_piece_does_not_count_for_the_next_one),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
