/* SPDX-License-Identifier: MIT */
/*
 * The client's TLS stream was cut. Leg 1 still has bytes for the backend, whose end of the
 * connection is <peer>.
 */
#include "tcp/sockets/tls_cut.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/clock.h"

#define MINUTE_NS 60000000000ull

static struct lb_carrier_env env;
static struct lb_pair pair;
static int peer, ends;
static bool ended_clean;
static enum lb_reason reason;

static void on_end(struct lb_pair *p, enum lb_reason why, bool clean)
{
	ends++;
	ended_clean = clean;
	reason = why;
}

static int setup(void **state)
{
	int sv[2];

	memset(&pair, 0, sizeof(pair));
	assert_int_equal(lb_loop_new(&env.loop), 0);
	lb_carrier_init(&pair, &env, LB_ACCELERATION_RELAY);
	pair.end = on_end;
	assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, sv), 0);
	pair.leg[LB_LEG_BACKEND].watch.fd = sv[0];
	peer = sv[1];
	ends = 0;
	assert_int_equal(send(sv[0], "last words", 10, 0), 10);
	env.scratch = malloc(LB_SCRATCH_BYTES);
	assert_non_null(env.scratch);
	return 0;
}

static int teardown(void **state)
{
	lb_timer_stop(env.loop, &pair.poll);
	close(pair.leg[LB_LEG_BACKEND].watch.fd);
	close(peer);
	lb_loop_free(env.loop);
	free(env.scratch);
	return 0;
}

static void begin(enum lb_reason why, bool clean)
{
	lb_tls_cut_begin(&pair, LB_LEG_CLIENT, why, clean);
}

static void look(void)
{
	lb_tls_cut_event(&pair, 0, 0);
}

static void read_all(void)
{
	char buf[10];

	assert_int_equal(recv(peer, buf, sizeof(buf), 0), 10);
}

static void it_ends_when_the_other_side_has_all(void **state)
{
	begin(LB_REASON_TLS_TRUNCATED, false);
	look();
	look();
	assert_int_equal(ends, 0);
	assert_true(pair.poll.armed);
	read_all();
	look();
	assert_int_equal(ends, 1);
	assert_int_equal(reason, LB_REASON_TLS_TRUNCATED);
	assert_false(ended_clean);
}

/* Otherwise a backend that blocks in sending would never read the rest. */
static void what_the_other_side_says_meanwhile_is_thrown_away(void **state)
{
	char buf[4096] = {0};

	begin(LB_REASON_DONE, true);
	assert_int_equal(send(peer, buf, sizeof(buf), 0), sizeof(buf));
	look();
	assert_int_equal(ends, 0);
	assert_int_equal(recv(pair.leg[LB_LEG_BACKEND].watch.fd, buf, sizeof(buf), 0), -1);
	read_all();
	look();
	assert_int_equal(ends, 1);
	assert_int_equal(reason, LB_REASON_DONE);
	assert_true(ended_clean);
}

/*
 * The kernel may have encrypted a record for which the socket had no space. It sends that record a
 * moment later.
 */
static void what_the_kernel_encrypts_is_asked_for_twice(void **state)
{
	pair.leg[LB_LEG_BACKEND].tls.ktls = true;
	begin(LB_REASON_TLS_TRUNCATED, false);
	read_all();
	look();
	assert_int_equal(ends, 0);
	look();
	assert_int_equal(ends, 1);
}

static void a_side_that_takes_nothing_is_not_waited_for_for_ever(void **state)
{
	begin(LB_REASON_DONE, true);
	look();
	/* The backend has acknowledged some bytes, so the wait goes on. */
	pair.last_ns = lb_clock_ns() - MINUTE_NS;
	pair.dir[LB_LEG_CLIENT].tls.unacked++;
	look();
	assert_int_equal(ends, 0);
	assert_true(lb_clock_ns() - pair.last_ns < MINUTE_NS);
	pair.last_ns = lb_clock_ns() - MINUTE_NS;
	look();
	assert_int_equal(ends, 1);
	assert_int_equal(reason, LB_REASON_RESET_BY_BACKEND);
	assert_false(ended_clean);
}

static void a_reset_ends_it_unless_it_is_of_the_side_that_is_over(void **state)
{
	begin(LB_REASON_TLS_TRUNCATED, false);
	lb_tls_cut_event(&pair, LB_LEG_CLIENT, EPOLLERR | EPOLLHUP);
	assert_int_equal(ends, 0);
	lb_tls_cut_event(&pair, LB_LEG_BACKEND, EPOLLERR | EPOLLHUP);
	assert_int_equal(ends, 1);
	assert_int_equal(reason, LB_REASON_TLS_TRUNCATED);
}

static void a_good_end_that_does_not_arrive_is_none(void **state)
{
	begin(LB_REASON_DONE, true);
	lb_tls_cut_event(&pair, LB_LEG_BACKEND, EPOLLERR | EPOLLHUP);
	assert_int_equal(ends, 1);
	assert_int_equal(reason, LB_REASON_RESET_BY_BACKEND);
	assert_false(ended_clean);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(it_ends_when_the_other_side_has_all),
		TEST(what_the_other_side_says_meanwhile_is_thrown_away),
		TEST(what_the_kernel_encrypts_is_asked_for_twice),
		TEST(a_side_that_takes_nothing_is_not_waited_for_for_ever),
		TEST(a_reset_ends_it_unless_it_is_of_the_side_that_is_over),
		TEST(a_good_end_that_does_not_arrive_is_none),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
