/* SPDX-License-Identifier: MIT */
/* Letters between two shards, whose loops take turns in one thread. No datagram is sent. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "udp/shard.h"

#define ENTRIES 1024u
#define FLOODED 1u
#define QUIET   2u

static struct lb_udp_meta meta;
static struct lb_udp_bucket buckets[2 * ENTRIES / LB_UDP_BUCKET_LOAD];
static struct lb_udp_flow flows[ENTRIES];
static struct lb_account accounts[2];
static struct lb_fd_budget fds;
static struct lb_udp *home, *other;
static uint32_t posted, handled, last;

static int begin(void **state)
{
	const struct lb_udp_opts opts = {
		.account = &accounts[0],
		.others = {&accounts[1]},
		.others_count = 1,
		.table = {&meta, buckets, flows},
		.fds = &fds,
		.port_min = 61100,
		.port_max = 61100 + ENTRIES,
	};

	posted = handled = last = 0;
	if (lb_udp_table_format(&opts.table, ENTRIES) || lb_loop_new(&accounts[0].loop) ||
	    lb_loop_new(&accounts[1].loop) || lb_udp_new(&home, &opts))
		return -1;
	other = home->common->shards[0];
	home->common->others_run = false;
	return 0;
}

static int end(void **state)
{
	lb_udp_stop(home);
	lb_loop_free(accounts[1].loop);
	lb_udp_free(&home);
	lb_loop_free(accounts[0].loop);
	return 0;
}

static void iterate(struct lb_udp *u)
{
	lb_loop_stop(u->loop);
	assert_int_equal(lb_loop_run(u->loop), 0);
}

/* The port of each letter is its number. */
static bool on_letter(struct lb_udp *u, struct lb_udp_letter *l)
{
	assert_true(l->message.own_port > last);
	last = l->message.own_port;
	handled++;
	return true;
}

static bool post_answer(uint32_t entry)
{
	const struct lb_udp_letter l = {
		.fn = on_letter, .message.own_port = (uint16_t)(posted + 1), .entry = entry};
	bool is_posted = lb_udp_post_answer(home, other, &l);

	posted += is_posted;
	return is_posted;
}

static void flood(void)
{
	while (post_answer(FLOODED))
		assert_true(posted < UINT16_MAX);
	assert_true(posted > 4000);
	lb_udp_flush(home);
}

static void a_flood_of_answers_stops_neither_listeners_nor_other_flows(void **state)
{
	flood();
	assert_false(lb_udp_inboxes_are_full(home));
	assert_false(lb_udp_inboxes_have_answers(other, QUIET));
	assert_true(post_answer(QUIET));
	assert_true(lb_udp_inboxes_have_answers(other, QUIET));
	assert_false(post_answer(FLOODED));
}

static void each_iteration_handles_a_slice_of_the_answers(void **state)
{
	flood();
	while (handled < posted) {
		uint32_t before = handled;

		assert_true(lb_udp_inboxes_have_answers(other, FLOODED));
		iterate(other);
		assert_in_range(handled - before, 1, 256);
	}
	assert_false(lb_udp_inboxes_have_answers(other, FLOODED));
	assert_true(lb_udp_inbox_is_empty(other));
}

static void a_halt_handles_all_answers(void **state)
{
	flood();
	LB_UDP_HALTED(home);

	assert_int_equal(handled, posted);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)
	const struct CMUnitTest tests[] = {
		TEST(a_flood_of_answers_stops_neither_listeners_nor_other_flows),
		TEST(each_iteration_handles_a_slice_of_the_answers),
		TEST(a_halt_handles_all_answers),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
