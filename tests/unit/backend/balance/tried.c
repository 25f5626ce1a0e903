/* SPDX-License-Identifier: MIT */
/* The set of backends that a connection has tried. */
#include "backend/balance/tried.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define MANY 4099u /* a prime, so that each step visits every number */

static bool has(const struct lb_tried *t, uint64_t id)
{
	return lb_tried_has(lb_tried_ids(t), t->count, id);
}

static void it_holds_exactly_what_was_added_in_any_order(void **state)
{
	struct lb_tried t = {};

	for (uint32_t i = 0; i < MANY; i++) {
		uint64_t id = 2 * (i * 1237ull % MANY) + 1;

		assert_false(has(&t, id));
		assert_int_equal(lb_tried_add(&t, id), 0);
		assert_int_equal(lb_tried_add(&t, id), 0);
		assert_int_equal(t.count, i + 1);
		assert_true(!t.many == (i < LB_TRIED_FEW));
	}
	for (uint64_t id = 0; id <= 2ull * MANY; id++)
		assert_int_equal(has(&t, id), id % 2);
	lb_tried_clear(&t);
	assert_false(has(&t, 1));
	assert_int_equal(lb_tried_add(&t, 7), 0);
	assert_true(has(&t, 7));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(it_holds_exactly_what_was_added_in_any_order),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
