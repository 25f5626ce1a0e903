/* SPDX-License-Identifier: MIT */
/* Prints what it costs to pick a backend and to wait for one, in ns on this machine. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "backend/balance/queue.h"
#include "base/clock.h"
#include "unit/backend/balance/fixture.h"
#include "unit/backend/balance/methods.h"

static void a_pick_among_a_thousand_costs_so_much(void **state)
{
	const char *const names[] = {
#define LB_BALANCE_METHOD(symbol, name, help) #name,
#include "config/balance.def"
#undef LB_BALANCE_METHOD
	};
	enum { PICKS = 1000000, KEPT = 4096 };
	static struct lb_backend *kept[KEPT];

	for (size_t m = 0; m < METHODS; m++) {
		uint64_t begin;

		setup(NULL, BACKENDS_MAX, methods[m]);
		memset(kept, 0, sizeof(kept));
		begin = lb_clock_ns();
		for (uint64_t i = 0; i < PICKS; i++) {
			const struct lb_select_ask ask = {.source = lb_hash(&i, sizeof(i))};
			struct lb_backend **slot = &kept[i % KEPT];

			if (*slot)
				lb_select_release(fx.select, *slot);
			*slot = lb_select_take(fx.select, &ask, NULL);
		}
		print_message("%s: %.0f ns for a pick and a release\n", names[m],
			      (double)(lb_clock_ns() - begin) / PICKS);
		lb_select_free(&fx.select);
	}
}

static void joining_a_long_queue_costs_so_much(void **state)
{
	enum { MANY = 65535 };
	struct lb_waiter *many = calloc(MANY, sizeof(*many));
	struct lb_wakeup_queue wakeups;

	assert_non_null(many);
	lb_wakeup_queue_init(&wakeups, NULL);
	for (int clients = 1; clients <= MANY; clients *= 255) {
		uint64_t begin;

		setup(NULL, 1, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
		fx.backends[0].limit = 1;
		assert_non_null(take());
		begin = lb_clock_ns();
		for (int i = 0; i < MANY; i++) {
			many[i].client = 1 + (uint64_t)(i % clients);
			many[i].wakeups = &wakeups;
			assert_int_equal(lb_select_wait(fx.select, &many[i], MANY), 0);
		}
		for (int i = 0; i < MANY; i++)
			assert_null(lb_select_dequeue(fx.select, &many[i]));
		print_message("%d clients, %d connections: %.0f ns to join and leave\n", clients,
			      MANY, (double)(lb_clock_ns() - begin) / MANY);
		lb_select_free(&fx.select);
	}
	lb_wakeup_queue_fini(&wakeups);
	free(many);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_pick_among_a_thousand_costs_so_much),
		cmocka_unit_test(joining_a_long_queue_costs_so_much),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
