/* SPDX-License-Identifier: MIT */
/* selftest: it succeeds on this kernel, it notices lost data, and it never waits for long. */
#include "kernel/sockmap/selftest.h"

#include <sys/syscall.h>

#include "sandbox.h"

#define ROOMY_MS 5000

/* The sum of the timeouts that have run out. A busy machine does not add to it. */
static int waited_ms;

/* Replaces the C library's function, in which the self-test does all its waiting. */
int poll(struct pollfd *fds, nfds_t count, int ms)
{
	struct timespec timeout = {ms / 1000, ms % 1000 * 1000000L};
	int ready;

	assert_true(ms >= 0);
	ready = (int)syscall(SYS_ppoll, fds, count, &timeout, NULL, 0);
	waited_ms += ready ? 0 : ms;
	return ready;
}

static void a_sound_kernel_passes(void **state)
{
	struct lb_selftest test;

	sandbox_required();
	if (lb_selftest_run(ROOMY_MS, LB_SELFTEST_HONEST, &test))
		fail_msg("%s (%.1f ms)", test.detail, test.ms);
	assert_string_equal(test.detail, "");
	assert_true(test.ms > 0);
}

static void a_lost_skb_is_noticed(void **state)
{
	struct lb_selftest test;

	sandbox_required();
	assert_int_equal(lb_selftest_run(ROOMY_MS, LB_SELFTEST_LOSE, &test), -EILSEQ);
	assert_non_null(strstr(test.detail, "differs"));
}

static void what_never_arrives_is_not_waited_for(void **state)
{
	struct lb_selftest test;

	sandbox_required();
	waited_ms = 0;
	assert_int_equal(lb_selftest_run(600, LB_SELFTEST_HOLD, &test), -ETIMEDOUT);
	assert_non_null(strstr(test.detail, "were redirected in time"));
	assert_true(test.ms >= 600 && test.ms < 2 * ROOMY_MS);
	assert_in_range(waited_ms, 0, 600);
}

static void a_deadline_is_kept(void **state)
{
	struct lb_selftest test;

	sandbox_required();
	waited_ms = 0;
	assert_int_equal(lb_selftest_run(1, LB_SELFTEST_HONEST, &test), -ETIMEDOUT);
	assert_in_range(waited_ms, 0, 5); /* five deadlines in all */
}

static void without_a_loopback_address_it_says_so(void **state)
{
	struct lb_selftest test;
	LB_AUTO_CLOSE int here = -1;
	int r;

	sandbox_required();
	here = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
	assert_true(here >= 0);
	assert_int_equal(unshare(CLONE_NEWNET), 0);
	r = lb_selftest_run(0, LB_SELFTEST_HONEST, &test);
	assert_int_equal(setns(here, CLONE_NEWNET), 0);
	assert_int_equal(r, -EADDRNOTAVAIL);
	assert_non_null(strstr(test.detail, "no loopback connection"));
}

static void no_run_leaves_anything_behind(void **state)
{
	static const enum lb_selftest_sabotage runs[] = {LB_SELFTEST_HONEST, LB_SELFTEST_LOSE,
							 LB_SELFTEST_HOLD};
	struct lb_selftest test;
	int fds, mappings;

	sandbox_required();
	fds = sandbox_count_fds();
	mappings = sandbox_count_mappings();
	for (size_t i = 0; i < LB_ARRAY_SIZE(runs); i++) {
		lb_selftest_run(0, runs[i], &test);
		assert_int_equal(sandbox_count_fds(), fds);
		assert_int_equal(sandbox_count_mappings(), mappings);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_sound_kernel_passes),
		cmocka_unit_test(a_lost_skb_is_noticed),
		cmocka_unit_test(what_never_arrives_is_not_waited_for),
		cmocka_unit_test(a_deadline_is_kept),
		cmocka_unit_test(without_a_loopback_address_it_says_so),
		cmocka_unit_test(no_run_leaves_anything_behind),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
