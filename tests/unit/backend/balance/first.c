/* SPDX-License-Identifier: MIT */
/* `balance: first`. select.c tests what holds for all methods. */
#include "backend/balance/select.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "fixture.h"

static void setup_limits(const uint32_t *weights, uint32_t n, uint32_t limit)
{
	setup(weights, n, LB_BALANCE_FIRST);
	for (uint32_t i = 0; i < n; i++)
		fx.backends[i].limit = limit;
}

/* <want> has the index of the backend for each connection, or '-' where there is none. */
static void assert_takes(const char *want)
{
	char got[32] = "";

	for (size_t i = 0; want[i]; i++) {
		const struct lb_backend *b = take();

		got[i] = (char)(b ? '0' + (b - fx.backends) : '-');
	}
	assert_string_equal(got, want);
}

static int tear_down(void **state)
{
	lb_select_free(&fx.select);
	return 0;
}

static void backends_fill_up_in_order_whatever_their_weights(void **state)
{
	bool full = false;

	setup_limits((const uint32_t[]){1, 200, 0, 7}, 4, 2);
	assert_takes("001133-");
	assert_null(lb_select_take(fx.select, &nobody, &full));
	assert_true(full);
}

static void a_backend_without_a_limit_takes_all_the_rest(void **state)
{
	setup_limits(NULL, 3, 2);
	fx.backends[1].limit = 0;
	assert_takes("0011111111");
}

static void the_earliest_free_backend_is_used_again(void **state)
{
	setup_limits(NULL, 3, 2);
	assert_takes("00112");
	lb_select_release(fx.select, &fx.backends[1]);
	lb_select_release(fx.select, &fx.backends[0]);
	assert_takes("012-");
}

static void connections_of_the_kernel_count(void **state)
{
	struct lb_nat_backend entry = {.flows = 2};

	setup_limits(NULL, 2, 3);
	lb_select_set_nat(fx.select, &fx.backends[0], &entry);
	assert_takes("01");
	entry.flows = 1;
	assert_takes("01");
}

static void a_backend_that_is_down_is_skipped_until_it_returns(void **state)
{
	setup_limits(NULL, 3, 2);
	note(0, false);
	assert_takes("1");
	/* The table still names this one. */
	lb_select_mark_only(fx.select, &fx.backends[1], LB_BACKEND_DOWN, true);
	assert_takes("2");
	note(0, true);
	assert_takes("002-");
}

static void a_retry_takes_the_next_backend(void **state)
{
	const uint64_t tried[] = {1, 2};
	const struct lb_select_ask ask = {.tried = tried, .tried_count = 2};

	setup_limits(NULL, 4, 0);
	assert_ptr_equal(lb_select_take(fx.select, &ask, NULL), &fx.backends[2]);
	assert_takes("0");
}

static void backups_fill_up_in_order_once_the_others_are_down(void **state)
{
	setup_limits(NULL, 3, 2);
	fx.backends[0].backup = fx.backends[2].backup = true;
	note(1, true);
	assert_takes("11-");
	note(1, false);
	assert_takes("0022-");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(backends_fill_up_in_order_whatever_their_weights,
					  tear_down),
		cmocka_unit_test_teardown(a_backend_without_a_limit_takes_all_the_rest, tear_down),
		cmocka_unit_test_teardown(the_earliest_free_backend_is_used_again, tear_down),
		cmocka_unit_test_teardown(connections_of_the_kernel_count, tear_down),
		cmocka_unit_test_teardown(a_backend_that_is_down_is_skipped_until_it_returns,
					  tear_down),
		cmocka_unit_test_teardown(a_retry_takes_the_next_backend, tear_down),
		cmocka_unit_test_teardown(backups_fill_up_in_order_once_the_others_are_down,
					  tear_down),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
