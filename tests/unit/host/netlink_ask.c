/* SPDX-License-Identifier: MIT */
/* A socket of NETLINK_USERSOCK that writes to itself stands for a kernel that never pauses. */
#include "host/netlink_ask.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static unsigned int heard;

static void notify(struct mnl_socket *s)
{
	const struct nlmsghdr n = {.nlmsg_len = sizeof(n), .nlmsg_type = NLMSG_MIN_TYPE};
	const struct sockaddr_nl to = {.nl_family = AF_NETLINK, .nl_pid = mnl_socket_get_portid(s)};

	assert_int_equal(sendto(mnl_socket_get_fd(s), &n, sizeof(n), 0,
				(const struct sockaddr *)&to, sizeof(to)),
			 sizeof(n));
}

static int on_message(const struct nlmsghdr *n, void *s)
{
	assert_true(++heard < 100000);
	notify(s);
	return MNL_CB_OK;
}

static void endless_notifications_are_read_in_slices(void **state)
{
	struct mnl_socket *s = NULL;
	const int room = 8192;

	assert_int_equal(lb_netlink_listen(NETLINK_USERSOCK, 0, &s), 0);
	assert_int_equal(
		setsockopt(mnl_socket_get_fd(s), SOL_SOCKET, SO_RCVBUF, &room, sizeof(room)), 0);
	notify(s);
	for (int slice = 0; slice < 2; slice++) {
		heard = 0;
		assert_true(lb_netlink_hear(s, on_message, s));
		assert_true(heard >= room / sizeof(struct nlmsghdr));
	}
	lb_netlink_close(&s);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(endless_notifications_are_read_in_slices),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
