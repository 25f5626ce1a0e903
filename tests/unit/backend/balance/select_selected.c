/* SPDX-License-Identifier: MIT */
/* Connections that have taken a backend's turn on the path `nat`: lb_select_ask.selected. */
#include "backend/balance/select.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "fixture.h"
#include "methods.h"

static struct lb_backend *take_selected(uint64_t id)
{
	return lb_select_take(fx.select, &(struct lb_select_ask){.selected = id}, NULL);
}

static void a_connection_gets_the_backend_that_the_program_has_selected(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup(NULL, 3, methods[m]);
		for (uint32_t i = 0; i < 30; i++) {
			struct lb_backend *b = &fx.backends[i / 10];

			assert_ptr_equal(take_selected(b->id), b);
			assert_int_equal(b->active, 1);
			lb_select_release(fx.select, b);
			assert_true(b->active == 0 && b->holders == 1);
		}
		lb_select_free(&fx.select);
	}
}

static void a_selected_connection_takes_no_second_turn(void **state)
{
	setup((const uint32_t[]){3, 2, 1}, 3, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	for (int i = 0; i < 60; i++) {
		fx.got[take()->index]++;
		assert_ptr_equal(take_selected(3), &fx.backends[2]);
	}
	assert_true(fx.got[0] == 30 && fx.got[1] == 20 && fx.got[2] == 10);
	lb_select_free(&fx.select);
}

static void a_selected_backend_that_cannot_serve_is_passed_over(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		const uint64_t tried = 5;

		/* It serves, is down, full, a backup, was tried, drains; the seventh has gone. */
		setup((const uint32_t[]){1, 1, 1, 1, 1, 0}, 6, methods[m]);
		fx.backends[2].limit = fx.backends[2].active = 1;
		fx.backends[3].backup = true;
		note(1, false);
		for (uint64_t id = 2; id <= 7; id++) {
			const struct lb_select_ask ask = {
				.selected = id, .tried = &tried, .tried_count = 1};

			assert_ptr_equal(lb_select_take(fx.select, &ask, NULL), &fx.backends[0]);
			lb_select_release(fx.select, &fx.backends[0]);
		}
		lb_select_free(&fx.select);
	}
}

/* The program selects the same idle backend for all clients that are on their way to the daemon. */
static void a_selected_backend_yields_to_a_less_busy_one(void **state)
{
	setup(NULL, 3, LB_BALANCE_LEAST_CONNECTIONS);
	for (int i = 0; i < 9; i++)
		assert_non_null(take_selected(1));
	for (int i = 0; i < 3; i++)
		assert_int_equal(fx.backends[i].active, 3);
	lb_select_free(&fx.select);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_connection_gets_the_backend_that_the_program_has_selected),
		cmocka_unit_test(a_selected_connection_takes_no_second_turn),
		cmocka_unit_test(a_selected_backend_that_cannot_serve_is_passed_over),
		cmocka_unit_test(a_selected_backend_yields_to_a_less_busy_one),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
