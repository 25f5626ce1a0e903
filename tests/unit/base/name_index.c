/* SPDX-License-Identifier: MIT */
/* The index of items by their names. */
#include "base/name_index.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define MOST 70

static void a_full_index_finds_each_name_and_no_other(void **state)
{
	char names[MOST + 1][8];

	for (size_t i = 0; i <= MOST; i++)
		snprintf(names[i], sizeof(names[i]), "r%zu", i);
	for (size_t count = 0; count <= MOST; count++) {
		LB_AUTO(lb_name_index_fini) struct lb_name_index index = {0};

		assert_int_equal(lb_name_index_init(&index, count), 0);
		for (size_t i = 0; i < count; i++)
			assert_ptr_equal(lb_name_index_add(&index, NULL, names[i], names[i]),
					 names[i]);
		for (size_t i = 0; i <= MOST; i++)
			assert_ptr_equal(lb_name_index_find(&index, NULL, names[i]),
					 i < count ? names[i] : NULL);
	}
}

static void the_first_item_of_each_scope_keeps_a_name(void **state)
{
	LB_AUTO(lb_name_index_fini) struct lb_name_index index = {0};
	const int first = 1, second = 2, scope = 3;

	assert_int_equal(lb_name_index_init(&index, 3), 0);
	assert_ptr_equal(lb_name_index_add(&index, NULL, "web", &first), &first);
	assert_ptr_equal(lb_name_index_add(&index, NULL, "web", &second), &first);
	assert_null(lb_name_index_find(&index, &scope, "web"));
	assert_ptr_equal(lb_name_index_add(&index, &scope, "web", &second), &second);
	assert_ptr_equal(lb_name_index_find(&index, NULL, "web"), &first);
	assert_ptr_equal(lb_name_index_find(&index, &scope, "web"), &second);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_full_index_finds_each_name_and_no_other),
		cmocka_unit_test(the_first_item_of_each_scope_keeps_a_name),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
