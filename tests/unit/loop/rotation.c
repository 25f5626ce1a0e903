/* SPDX-License-Identifier: MIT */
/* Several loops take turns at a pipe. The test runs their iterations one after the other. */
#include "loop/rotation.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#define SEATS 3u

static struct {
	struct lb_rotation rotation;
	struct lb_rotation_seat seats[SEATS];
	unsigned int calls[SEATS], bytes[SEATS];
	bool passes; /* each seat passes the turn on after one byte */
	int pipe[2];
} fx;

static void read_a_byte(struct lb_rotation_seat *seat)
{
	char byte;

	fx.calls[seat->index]++;
	if (read(fx.pipe[0], &byte, 1) != 1)
		return;
	fx.bytes[seat->index]++;
	if (fx.passes)
		assert_true(lb_rotation_pass(seat, (seat->index + 1) % SEATS));
}

static void do_nothing(void *arg)
{
}

static void run_rounds(unsigned int rounds)
{
	for (unsigned int i = 0; i < rounds * SEATS; i++) {
		struct lb_loop *loop = fx.seats[i % SEATS].loop;

		assert_int_equal(lb_loop_post(loop, do_nothing, NULL), 0);
		lb_loop_stop(loop);
		assert_int_equal(lb_loop_run(loop), 0);
	}
}

static void put(const char *bytes)
{
	assert_int_equal(write(fx.pipe[1], bytes, strlen(bytes)), strlen(bytes));
}

static int setup(void **state)
{
	memset(&fx, 0, sizeof(fx));
	assert_int_equal(pipe2(fx.pipe, O_NONBLOCK | O_CLOEXEC), 0);
	for (uint32_t i = 0; i < SEATS; i++) {
		struct lb_loop *loop;

		assert_int_equal(lb_loop_new(&loop), 0);
		lb_rotation_init_seat(&fx.seats[i], &fx.rotation, i, loop, read_a_byte);
		lb_rotation_join(&fx.seats[i], fx.pipe[0]);
	}
	return 0;
}

static int teardown(void **state)
{
	for (uint32_t i = 0; i < SEATS; i++) {
		lb_rotation_exit(&fx.seats[i]);
		lb_loop_free(fx.seats[i].loop);
	}
	close(fx.pipe[0]);
	close(fx.pipe[1]);
	return 0;
}

static void only_the_seat_with_the_turn_is_woken(void **state)
{
	put("abc");
	run_rounds(5);
	assert_true(fx.bytes[0] == 3 && !fx.calls[1] && !fx.calls[2]);
	assert_true(fx.seats[1].watch.fd < 0 && fx.seats[2].watch.fd < 0);
	assert_false(lb_rotation_pass(&fx.seats[1], 2));
}

static void the_turn_goes_round(void **state)
{
	fx.passes = true;
	put("abcdefghi");
	run_rounds(9);
	for (uint32_t i = 0; i < SEATS; i++)
		assert_int_equal(fx.bytes[i], 3);
}

static void a_seat_that_has_left_uses_the_turn_when_it_is_back(void **state)
{
	lb_rotation_exit(&fx.seats[1]);
	assert_true(lb_rotation_pass(&fx.seats[0], 1));
	put("a");
	run_rounds(3);
	assert_true(!fx.calls[0] && !fx.calls[1] && !fx.calls[2]);
	lb_rotation_join(&fx.seats[1], fx.pipe[0]);
	run_rounds(1);
	assert_int_equal(fx.bytes[1], 1);
}

static void the_turn_stays_when_its_heir_has_never_joined(void **state)
{
	assert_false(lb_rotation_pass(&fx.seats[0], SEATS));
	assert_true(lb_rotation_has_turn(&fx.seats[0]));
}

static void a_pause_ignores_the_descriptor_but_not_a_wake_up(void **state)
{
	lb_rotation_pause(&fx.seats[0], 3600000);
	put("abc");
	run_rounds(3);
	assert_int_equal(fx.calls[0], 0);
	assert_true(lb_rotation_wake(&fx.rotation, 0) && lb_rotation_wake(&fx.rotation, 0));
	run_rounds(3);
	assert_int_equal(fx.calls[0], 1);
	lb_rotation_pause(&fx.seats[0], 0);
	run_rounds(3);
	assert_int_equal(fx.bytes[0], 3);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(only_the_seat_with_the_turn_is_woken),
		TEST(the_turn_goes_round),
		TEST(a_seat_that_has_left_uses_the_turn_when_it_is_back),
		TEST(the_turn_stays_when_its_heir_has_never_joined),
		TEST(a_pause_ignores_the_descriptor_but_not_a_wake_up),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
