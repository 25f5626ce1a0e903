/* SPDX-License-Identifier: MIT */
/* thread: a paused thread has run all earlier posts, and runs no later one. */
#include "loop/thread.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static void count(void *n)
{
	++*(int *)n;
}

static void only_the_outer_resume_ends_a_pause(void **state)
{
	struct lb_thread t = {};
	struct lb_loop *loop;
	char name[16];
	int n = 0;

	assert_int_equal(lb_loop_new(&loop), 0);
	assert_int_equal(lb_thread_start(&t, loop, "counter"), 0);
	for (int i = 0; i < 100; i++) {
		lb_thread_pause(&t);
		assert_int_equal(lb_loop_post(loop, count, &n), 0);
		lb_thread_pause(&t);
		lb_thread_resume(&t);
		sched_yield();
		assert_int_equal(n, i);
		lb_thread_resume(&t);
	}
	assert_int_equal(pthread_getname_np(t.id, name, sizeof(name)), 0);
	assert_string_equal(name, "counter");
	lb_thread_stop(&t);
	assert_int_equal(n, 100);
	lb_loop_free(loop);
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(only_the_outer_resume_ends_a_pause)};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
