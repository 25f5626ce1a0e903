/* SPDX-License-Identifier: MIT */
/* Messages between two shards, whose loops take turns in one thread. No datagram is sent. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "udp/shard.h"
#include "unit/backend/balance/fixture.h"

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
		.history_fd = -1,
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

/* The port of each message is its number. */
static void on_message(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	assert_true(msg->datagrams.own_port > last);
	last = msg->datagrams.own_port;
	handled++;
}

static bool post_answer(uint32_t entry)
{
	const struct lb_udp_inbox_message msg = {
		.fn = on_message, .datagrams.own_port = (uint16_t)(posted + 1), .entry = entry};
	bool is_posted = lb_udp_post_answer(home, other, &msg);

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

static void a_barrier_handles_all_answers(void **state)
{
	flood();
	LB_UDP_BARRIER(home);

	assert_int_equal(handled, posted);
}

/* The entry of a question is the index of its rule. */
static struct lb_rule rules[2];

static void on_question(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	if (lb_udp_must_set_aside(u, &rules[msg->entry]))
		assert_true(lb_udp_set_aside(u, &rules[msg->entry], msg));
	else
		on_message(u, msg);
}

static struct lb_udp_inbox_message question(uint32_t rule, uint16_t number)
{
	return (struct lb_udp_inbox_message){
		.fn = on_question, .datagrams.own_port = number, .entry = rule};
}

static void post_question(uint32_t rule, uint16_t number)
{
	const struct lb_udp_inbox_message msg = question(rule, number);

	assert_true(lb_udp_post(home, other, &msg));
}

static void a_held_rule_delays_only_its_own_questions_and_keeps_their_order(void **state)
{
	struct lb_udp_inbox_message just_read = question(0, 1001);

	fill(NULL, 1);
	for (size_t i = 0; i < 2; i++)
		assert_int_equal(
			lb_select_new(&rules[i].select, &fx.pool, LB_BALANCE_WEIGHTED_ROUND_ROBIN),
			0);
	lb_select_hold(rules[0].select);
	for (uint16_t number = 2; number <= 1000; number++)
		post_question(0, number);
	post_question(1, 1);
	assert_true(lb_udp_inboxes_are_full(home));
	lb_udp_inbox_run(other);
	assert_int_equal(handled, 1);
	assert_false(lb_udp_inboxes_are_full(home));
	assert_false(lb_udp_inbox_is_empty(other));
	lb_select_resume(rules[0].select);
	on_question(other, &just_read);
	post_question(0, 1002);
	lb_udp_inbox_run(other);
	assert_int_equal(handled, 1002);

	lb_select_hold(rules[0].select);
	post_question(0, 1003);
	lb_udp_inbox_run(other);
	LB_UDP_BARRIER(home);

	assert_int_equal(handled, 1003);
	for (size_t i = 0; i < 2; i++)
		lb_select_free(&rules[i].select);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)
	const struct CMUnitTest tests[] = {
		TEST(a_flood_of_answers_stops_neither_listeners_nor_other_flows),
		TEST(each_iteration_handles_a_slice_of_the_answers),
		TEST(a_barrier_handles_all_answers),
		TEST(a_held_rule_delays_only_its_own_questions_and_keeps_their_order),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
