/* SPDX-License-Identifier: MIT */
#include "admin/own_name.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static const char hosts[] = "127.0.0.1 localhost blocked.example\n"
			    "# 10.0.0.1 lb1 old.example\n"
			    "10.0.0.1\tlb1.example LB1 stats.example # lb1 note.example\n"
			    "10.0.0.2 lb10 other.example\n"
			    "::1 lb1 last.example";

static bool is_own(const char *name, const char *host_name, const char *text)
{
	FILE *file = fmemopen((void *)text, strlen(text), "r");
	bool own;

	assert_non_null(file);
	own = lb_own_name_among(name, host_name, file);
	assert_int_equal(fclose(file), 0);
	return own;
}

static void the_host_name_and_its_first_label_are_own(void **state)
{
	assert_true(lb_own_name_among("LB1.example", "lb1.example", NULL));
	assert_true(lb_own_name_among("lb1", "lb1.example", NULL));
	assert_false(lb_own_name_among("lb", "lb1.example", NULL));
	assert_false(lb_own_name_among("lb1.evil.example", "lb1", NULL));
	assert_false(lb_own_name_among("", "", NULL));
}

static void only_names_in_a_line_with_the_host_name_are_own(void **state)
{
	assert_true(is_own("lb1.example", "lb1", hosts));
	assert_true(is_own("Stats.example", "lb1", hosts));
	assert_true(is_own("last.example", "lb1.example", hosts));
	assert_false(is_own("blocked.example", "lb1", hosts));
	assert_false(is_own("old.example", "lb1", hosts));
	assert_false(is_own("note.example", "lb1", hosts));
	assert_false(is_own("other.example", "lb1", hosts));
}

static void the_rest_of_a_long_comment_is_no_line(void **state)
{
	char text[2048];

	(void)snprintf(text, sizeof(text), "#%1500s 10.0.0.1 lb1 a.example\n::1 lb1 b.example\n",
		       "");
	assert_false(is_own("a.example", "lb1", text));
	assert_true(is_own("b.example", "lb1", text));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_host_name_and_its_first_label_are_own),
		cmocka_unit_test(only_names_in_a_line_with_the_host_name_are_own),
		cmocka_unit_test(the_rest_of_a_long_comment_is_no_line),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
