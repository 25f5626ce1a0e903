/* SPDX-License-Identifier: MIT */
#include "base/file_problem.h"

#include <errno.h>
#include <pwd.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

#include <cmocka.h>

static void other_errors_name_no_user(void **state)
{
	assert_string_equal(lb_file_problem(-ENOENT), "No such file or directory");
	assert_string_equal(lb_file_problem(-ENOTSUP), "not a regular file");
}

static void a_user_without_a_name_is_named_by_number(void **state)
{
	const uid_t nameless = 54321;
	const char *text;

	if (geteuid() || getpwuid(nameless) || seteuid(nameless))
		skip();
	text = lb_file_problem(-EACCES);
	assert_int_equal(seteuid(0), 0);
	assert_string_equal(text, "Permission denied for the user 54321");
	assert_string_equal(lb_file_problem(-EACCES),
			    "Permission denied for the user root (the daemon gives up the right to "
			    "read other users' files)");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(other_errors_name_no_user),
		cmocka_unit_test(a_user_without_a_name_is_named_by_number),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
