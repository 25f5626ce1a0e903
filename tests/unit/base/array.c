/* SPDX-License-Identifier: MIT */
/* Arrays that grow. */
#include "base/array.h"

#include <malloc.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/cleanup.h"

static void items_stay_while_the_count_rises_and_falls(void **state)
{
	static const size_t falls_to[] = {999, 513, 512, 3, 0, 1};
	LB_AUTO_FREE size_t *all = NULL;
	size_t count = 0;

	for (size_t round = 0; round < LB_ARRAY_SIZE(falls_to); round++) {
		for (size_t i = count; i < 1000; i++) {
			assert_int_equal(LB_ARRAY_APPEND(all, count, i), 0);
			assert_true(malloc_usable_size(all) >= count * sizeof(*all));
		}
		assert_int_equal(count, 1000);
		for (size_t i = 0; i < count; i++)
			assert_int_equal(all[i], i);
		count = falls_to[round];
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(items_stay_while_the_count_rises_and_falls),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
