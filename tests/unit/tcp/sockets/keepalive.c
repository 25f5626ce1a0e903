/* SPDX-License-Identifier: MIT */
/* TCP timeouts on real sockets: accepted connections inherit those of their listener. */
#include "tcp/sockets/keepalive.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

static int get(int fd, int level, int option)
{
	int value = -1;
	socklen_t len = sizeof(value);

	assert_int_equal(getsockopt(fd, level, option, &value, &len), 0);
	return value;
}

/* Checks that <listener> and the next connection that it accepts have these timeouts. */
static void assert_accepts_with(int listener, int keepalive, int user_timeout)
{
	struct sockaddr_in addr;
	socklen_t len = sizeof(addr);
	int client = socket(AF_INET, SOCK_STREAM, 0), fd;

	assert_int_equal(getsockname(listener, (struct sockaddr *)&addr, &len), 0);
	assert_int_equal(connect(client, (struct sockaddr *)&addr, len), 0);
	fd = accept(listener, NULL, NULL);
	assert_true(fd >= 0);
	assert_int_equal(get(fd, SOL_SOCKET, SO_KEEPALIVE), keepalive);
	assert_int_equal(get(fd, IPPROTO_TCP, TCP_USER_TIMEOUT), user_timeout);
	close(fd);
	close(client);
}

static void a_listener_loses_what_is_switched_off(void **state)
{
	const struct lb_timeouts_config on = {.keepalive_ms = 9000, .user_timeout_ms = 5000};
	const struct lb_timeouts_config half = {.keepalive_ms = 9000}, off = {0};
	struct sockaddr_in addr = {.sin_family = AF_INET,
				   .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	int fd = socket(AF_INET, SOCK_STREAM, 0);

	assert_int_equal(bind(fd, (struct sockaddr *)&addr, sizeof(addr)), 0);
	assert_int_equal(listen(fd, 8), 0);
	lb_keepalive_replace(fd, &on);
	assert_accepts_with(fd, 1, 5000);
	assert_int_equal(get(fd, IPPROTO_TCP, TCP_KEEPIDLE), 9);
	lb_keepalive_replace(fd, &half);
	assert_accepts_with(fd, 1, 0);
	lb_keepalive_replace(fd, &off);
	assert_accepts_with(fd, 0, 0);
	close(fd);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_listener_loses_what_is_switched_off),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
