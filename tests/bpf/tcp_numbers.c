/* SPDX-License-Identifier: MIT */
/* The sequence numbers of living sockets, and how they reset the peer of one that has vanished. */
#include "kernel/tcp_numbers.h"

#include <poll.h>

#include "cluster/copies/prompts.h"
#include "sandbox.h"

static struct lb_object object;

struct connection {
	int own, peer;
	struct lb_tuple tuple; /* of packets to <own> */
	struct lb_prompt prompt;
};

static int setup(void **state)
{
	char detail[256];

	if (sandbox_enter(state) || sandbox_missing[0])
		return 0;
	return lb_tcp_numbers_open(&object, detail, sizeof(detail)) ? -1 : 0;
}

static int teardown(void **state)
{
	lb_object_close(&object);
	return 0;
}

/* The listener stays open, as that of a daemon does. */
static struct connection connect_to(int family)
{
	struct connection c = {.peer = socket(family, SOCK_STREAM, 0)};
	struct lb_graft_connection *ends = &c.prompt.connection;
	const int listener = socket(family, SOCK_STREAM, 0);
	socklen_t len = sizeof(ends->own);

	assert_int_equal(
		lb_addr_parse_host(family, family == AF_INET ? "127.0.0.1" : "::1", &ends->own), 0);
	c.prompt.source = ends->own;
	assert_int_equal(bind(listener, &ends->own.sa, lb_addr_len(&ends->own)), 0);
	assert_int_equal(listen(listener, 1), 0);
	assert_int_equal(getsockname(listener, &ends->own.sa, &len), 0);
	assert_int_equal(connect(c.peer, &ends->own.sa, len), 0);
	c.own = accept(listener, &ends->peer.sa, &len);
	assert_true(lb_tuple_of_socket(c.own, &c.tuple));
	return c;
}

static void transfer(int from, int to, size_t bytes)
{
	char buf[1000] = "";

	assert_int_equal(send(from, buf, bytes, 0), bytes);
	assert_int_equal(recv(to, buf, bytes, MSG_WAITALL), bytes);
}

static void copy_numbers(struct connection *c)
{
	struct lb_tcp_numbers n;

	assert_int_equal(lb_tcp_numbers_read(&object, &c->tuple, &n), 0);
	c->prompt.snd_una = n.snd_una;
	c->prompt.snd_nxt = n.snd_nxt;
	c->prompt.rcv_nxt = n.rcv_nxt;
}

static bool prompt(const struct connection *c)
{
	return lb_prompt_send(&(struct lb_prompt_host){.numbers = &object}, &c->prompt);
}

static void assert_reset(int fd)
{
	char byte;

	assert_int_equal(poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, 20000), 1);
	assert_int_equal(recv(fd, &byte, 1, 0), -1);
	assert_int_equal(errno, ECONNRESET);
}

static void the_numbers_follow_the_bytes(void **state)
{
	sandbox_required();
	for (int i = 0; i < 2; i++) {
		struct connection c = connect_to(i ? AF_INET6 : AF_INET);
		struct lb_tcp_numbers before, after;

		assert_int_equal(lb_tcp_numbers_read(&object, &c.tuple, &before), 0);
		transfer(c.own, c.peer, 700);
		transfer(c.peer, c.own, 30);
		assert_int_equal(lb_tcp_numbers_read(&object, &c.tuple, &after), 0);
		assert_int_equal(after.snd_nxt - before.snd_nxt, 700);
		assert_int_equal(after.snd_una, after.snd_nxt);
		assert_int_equal(after.rcv_nxt - before.rcv_nxt, 30);
		lb_graft_socket_vanish(c.own);
		assert_int_equal(lb_tcp_numbers_read(&object, &c.tuple, &after), -ENOENT);
	}
}

static void a_waiting_peer_is_reset_with_fresh_and_with_old_numbers(void **state)
{
	sandbox_required();
	for (int i = 0; i < 8; i++) {
		struct connection c = connect_to(i & 1 ? AF_INET6 : AF_INET);

		copy_numbers(&c);
		if (i & 2) {
			transfer(c.peer, c.own, 900);
			transfer(c.own, c.peer, 900);
			lb_graft_socket_acknowledge(c.peer);
		}
		if (i & 4)
			c.prompt.source = (struct lb_addr){};
		lb_graft_socket_vanish(c.own);
		assert_true(prompt(&c));
		assert_reset(c.peer);
	}
}

static void a_connection_of_this_host_gets_no_prompt(void **state)
{
	struct connection c;

	sandbox_required();
	c = connect_to(AF_INET);
	copy_numbers(&c);
	assert_false(prompt(&c));
	transfer(c.own, c.peer, 10);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_numbers_follow_the_bytes),
		cmocka_unit_test(a_waiting_peer_is_reset_with_fresh_and_with_old_numbers),
		cmocka_unit_test(a_connection_of_this_host_gets_no_prompt),
	};

	return cmocka_run_group_tests(tests, setup, teardown);
}
