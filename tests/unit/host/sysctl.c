/* SPDX-License-Identifier: MIT */
/* Reading sysctls. */
#include "host/sysctl.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include <cmocka.h>

static void a_missing_sysctl_gives_the_default(void **state)
{
	char text[8] = "stale";

	assert_int_equal(lb_sysctl_open("kernel/no_such"), -ENOENT);
	assert_int_equal(lb_sysctl_number("kernel/no_such", 7), 7);
	assert_false(lb_sysctl_read_text(-ENOENT, text, sizeof(text)));
	assert_string_equal(text, "");
}

static void a_number_is_read(void **state)
{
	assert_int_equal(lb_sysctl_number("kernel/ngroups_max", 7), 65536);
}

static void each_read_begins_at_the_start(void **state)
{
	int fd = lb_sysctl_open("kernel/ostype");
	char text[8];

	assert_true(lb_sysctl_read_text(fd, text, 4));
	assert_string_equal(text, "Lin");
	assert_true(lb_sysctl_read_text(fd, text, sizeof(text)));
	assert_string_equal(text, "Linux\n");
	close(fd);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_missing_sysctl_gives_the_default),
		cmocka_unit_test(a_number_is_read),
		cmocka_unit_test(each_read_begins_at_the_start),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
