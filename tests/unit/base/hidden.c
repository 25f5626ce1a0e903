/* SPDX-License-Identifier: MIT */
#include "base/hidden.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <sys/stat.h>

#include <cmocka.h>

#include "base/cleanup.h"

/* Returns a UDP socket at <at>, which gets the port that the kernel has chosen. */
static int bind_at(struct lb_addr *at)
{
	int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	socklen_t len = sizeof(*at);

	assert_int_equal(setsockopt(fd, IPPROTO_IP, IP_FREEBIND, &(int){1}, sizeof(int)), 0);
	assert_int_equal(bind(fd, &at->sa, lb_addr_len(at)), 0);
	assert_int_equal(getsockname(fd, &at->sa, &len), 0);
	return fd;
}

static int bind_hidden(struct lb_addr *at)
{
	assert_int_equal(lb_hidden_find(SOCK_DGRAM, AF_INET, 0, at), 0);
	return bind_at(at);
}

static void a_label_holds_any_address(void **state)
{
	static const char *const all[] = {"192.0.2.11:22", "[fd00::80]:1",
					  "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ff7f]:65535"};
	struct lb_addr at, put, got;
	LB_AUTO_CLOSE int fd = bind_hidden(&at);

	for (size_t i = 0; i < LB_ARRAY_SIZE(all); i++) {
		assert_int_equal(lb_addr_parse(all[i], &put), 0);
		assert_int_equal(lb_hidden_label(fd, &put), 0);
		assert_int_equal(lb_hidden_port(fd, &got), lb_addr_port(&at));
		assert_true(lb_addr_equal(&got, &put));
	}
}

static void the_timestamps_of_another_socket_are_no_label(void **state)
{
	struct lb_addr at;
	LB_AUTO_CLOSE int first = bind_hidden(&at);
	LB_AUTO_CLOSE int second = bind_hidden(&at);
	struct stat st;

	assert_int_equal(lb_hidden_label(first, &at), 0);
	assert_int_equal(fstat(first, &st), 0);
	assert_int_equal(futimens(second, (struct timespec[]){st.st_atim, st.st_mtim}), 0);
	assert_int_equal(lb_hidden_port(second, NULL), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_label_holds_any_address),
		cmocka_unit_test(the_timestamps_of_another_socket_are_no_label),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
