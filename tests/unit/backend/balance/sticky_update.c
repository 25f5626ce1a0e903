/* SPDX-License-Identifier: MIT */
/* Three sticky tables in a ring of heirs, each with other clocks. */
#include "backend/balance/sticky_update.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/array.h"

#define NODES   3u
#define TTL     64000u
#define STEP_MS 100u

static const struct lb_backend one = {.identity = 1}, two = {.identity = 2};
static const struct lb_sticky_filter all;
static struct lb_rule_config rule;

static struct node {
	struct lb_sticky *table;
	struct lb_sticky_time now;
	struct lb_sticky_update *sent; /* on its way to the heir; it does not age there */
	size_t sent_count;
	bool cut_off;      /* it can send nothing */
	uint64_t unusable; /* the identity of a backend that is down here */
} nodes[NODES];
static size_t told;

static void boot(struct node *n, uint64_t uptime_ms)
{
	lb_sticky_free(&n->table);
	assert_int_equal(lb_sticky_new(&n->table, LB_HASH_BY_ADDR), 0);
	lb_sticky_join_cluster(n->table);
	n->now.ms = uptime_ms;
	lb_sticky_configure(n->table, &rule, n->now.ms);
}

static int set_up(void **state)
{
	rule = (struct lb_rule_config){.sticky = {true, TTL, 100000, 32, 64}};
	for (unsigned int i = 0; i < NODES; i++) {
		nodes[i] = (struct node){.now.real_ms = 1700000000000 - 20000 * i};
		boot(&nodes[i], 1000 + 1000000000ull * i);
	}
	told = 0;
	return 0;
}

static int tear_down(void **state)
{
	for (unsigned int i = 0; i < NODES; i++) {
		lb_sticky_free(&nodes[i].table);
		free(nodes[i].sent);
	}
	return 0;
}

static bool tell(void *node, const struct lb_sticky_update *update)
{
	struct node *n = node;

	if (n->cut_off || n->sent_count == 5000)
		return false;
	told++;
	return !LB_ARRAY_APPEND(n->sent, n->sent_count, *update);
}

/* Lets time pass. Returns how many updates have been sent meanwhile. */
static size_t run(uint64_t ms)
{
	const size_t before = told;

	for (; ms >= STEP_MS; ms -= STEP_MS) {
		for (unsigned int i = 0; i < NODES; i++) {
			struct node *from = &nodes[i], *to = &nodes[(i + 1) % NODES];

			for (size_t j = 0; j < from->sent_count; j++)
				lb_sticky_learn(to->table, &from->sent[j],
						from->sent[j].backend == to->unusable, to->now);
			from->sent_count = 0;
		}
		for (struct node *n = nodes; n < nodes + NODES; n++) {
			lb_sticky_tell(n->table, n->now, tell, n);
			n->now.ms += STEP_MS;
			n->now.real_ms += STEP_MS;
		}
	}
	return told - before;
}

static struct lb_addr address_of(uint32_t client)
{
	return (struct lb_addr){.in4 = {AF_INET, .sin_addr = {htonl(0x0a000000 + client)}}};
}

/* Opens a flow that <b> serves. NULL: the client keeps its backend. */
static struct lb_sticky_client *open_flow(struct node *n, uint32_t client,
					  const struct lb_backend *b)
{
	const struct lb_addr addr = address_of(client);
	struct lb_sticky_client *c = lb_sticky_hold(n->table, &addr, NULL, n->now.ms);

	if (c && b) {
		lb_sticky_bind(c, b);
		lb_sticky_prove(c, b);
	}
	return c;
}

static void visit(struct node *n, uint32_t client, const struct lb_backend *b)
{
	struct lb_sticky_client *c = open_flow(n, client, b);

	lb_sticky_release(&c, n->now.ms);
}

static uint64_t backend_at(struct node *n, uint32_t client)
{
	const struct lb_addr addr = address_of(client);
	struct lb_sticky_client c;

	return lb_sticky_peek(n->table, &addr, n->now.ms, &c) ? c.backend : 0;
}

/* The client's backends on all nodes, as decimal digits. */
static uint64_t backends_of(uint32_t client)
{
	return 100 * backend_at(&nodes[0], client) + 10 * backend_at(&nodes[1], client) +
	       backend_at(&nodes[2], client);
}

static void an_update_goes_once_around_and_expires_everywhere(void **state)
{
	visit(&nodes[0], 1, &one);
	assert_int_equal(run(1000), NODES);
	assert_int_equal(backends_of(1), 111);
	assert_int_equal(run(TTL - 2000), 0);
	assert_int_equal(backends_of(1), 111);
	assert_int_equal(run(2000), 0);
	assert_int_equal(backends_of(1), 0);
}

static void use_on_one_node_keeps_a_client_on_all(void **state)
{
	struct lb_sticky_client *c = open_flow(&nodes[1], 1, &one);

	visit(&nodes[2], 2, &two);
	for (unsigned int i = 0; i < 2 * TTL / STEP_MS; i++) {
		visit(&nodes[2], 2, NULL);
		run(STEP_MS);
	}
	assert_int_equal(backends_of(1), 111);
	assert_int_equal(backends_of(2), 222);
	assert_in_range(told, 2 * 32 * NODES, 2 * 66 * NODES);
	lb_sticky_release(&c, nodes[1].now.ms);
	run(TTL + 1000);
	assert_int_equal(backends_of(1) + backends_of(2), 0);
}

static void a_move_wins_although_its_clock_is_behind(void **state)
{
	struct lb_sticky_client *c = open_flow(&nodes[0], 1, &one);

	run(1000);
	visit(&nodes[2], 1, &two);
	run(1000);
	assert_int_equal(backends_of(1), 222);
	lb_sticky_release(&c, nodes[0].now.ms);
}

static void a_trial_is_no_update(void **state)
{
	struct lb_sticky_client *c = open_flow(&nodes[0], 1, &one);

	run(500);
	lb_sticky_bind(c, &two);
	assert_int_equal(run(500), 0);
	lb_sticky_prove(c, &two);
	run(500);
	assert_int_equal(backends_of(1), 222);
}

static void of_two_first_choices_the_one_with_a_flow_wins_or_else_the_later(void **state)
{
	assert_non_null(open_flow(&nodes[2], 1, &one));
	visit(&nodes[0], 1, &two);
	visit(&nodes[2], 2, &one);
	visit(&nodes[0], 2, &two);
	run(1000);
	assert_int_equal(backends_of(1), 111);
	assert_int_equal(backends_of(2), 222);
}

static void a_node_keeps_its_backend_if_the_other_is_unusable_there(void **state)
{
	nodes[0].unusable = 2;
	nodes[1].unusable = 1;
	visit(&nodes[0], 1, &one);
	visit(&nodes[1], 1, &two);
	run(2000);
	assert_int_equal(backends_of(1) / 10, 12);
	assert_int_equal(run(10000), 0);
}

static void a_cleared_client_does_not_come_back(void **state)
{
	struct lb_sticky_client *c = open_flow(&nodes[2], 1, &one);

	run(1000);
	nodes[0].cut_off = true;
	assert_int_equal(lb_sticky_clear_everywhere(nodes[0].table, &all, nodes[0].now), 1);
	run(2 * TTL);
	assert_int_equal(backends_of(1), 1);
	nodes[0].cut_off = false;
	run(1000);
	assert_int_equal(backends_of(1), 0);
	assert_int_equal(lb_sticky_count(nodes[1].table, nodes[1].now.ms).clients, 0);
	lb_sticky_release(&c, nodes[2].now.ms);
	visit(&nodes[1], 1, &one);
	run(1000);
	assert_int_equal(backends_of(1), 111);
}

static void a_drain_clears_only_its_own_node(void **state)
{
	visit(&nodes[0], 1, &one);
	run(1000);
	assert_int_equal(lb_sticky_clear(nodes[1].table, &all, nodes[1].now.ms), 1);
	assert_int_equal(run(1000), 0);
	assert_int_equal(backends_of(1), 101);
}

static void an_adopted_flow_overrides_no_choice(void **state)
{
	const struct lb_addr addr = address_of(1);

	visit(&nodes[2], 1, &one);
	run(1000);
	visit(&nodes[2], 1, &two);
	run(1000);
	boot(&nodes[0], 0);
	assert_non_null(lb_sticky_hold(nodes[0].table, &addr, &one, 0));
	run(1000);
	lb_sticky_tell_again(nodes[2].table);
	run(1000);
	assert_int_equal(backends_of(1), 222);
}

static void a_rebooted_node_gets_all_clients_with_their_ages(void **state)
{
	const uint32_t clients = 40000; /* more than the queue takes */

	for (uint32_t i = 0; i < clients; i++)
		visit(&nodes[i % 2], i, i % 3 ? &one : &two);
	run(TTL / 2);
	boot(&nodes[1], 10);
	lb_sticky_tell_again(nodes[0].table);
	run(4000);
	for (uint32_t i = 0; i < clients; i++)
		assert_int_equal(backends_of(i), i % 3 ? 111 : 222);
	/* Those times are before the boot, and have to stay so with another ttl_ms. */
	rule.sticky.ttl_ms = TTL / 4;
	lb_sticky_configure(nodes[1].table, &rule, nodes[1].now.ms);
	assert_int_equal(lb_sticky_count(nodes[1].table, nodes[1].now.ms).clients, 0);
}

static void full_tables_keep_the_latest_clients_and_fall_silent(void **state)
{
	rule.sticky.max_clients = 10;
	for (struct node *n = nodes; n < nodes + NODES; n++)
		lb_sticky_configure(n->table, &rule, n->now.ms);
	for (uint32_t i = 0; i < 300; i++) {
		visit(&nodes[i % NODES], i, &one);
		run(i % 5 ? 0 : STEP_MS);
	}
	run(LB_STICKY_HOPS_MAX * STEP_MS);
	assert_int_equal(run(5000), 0);
	visit(&nodes[0], 1000, &two);
	run(1000);
	assert_int_equal(backends_of(1000), 222);
	for (struct node *n = nodes; n < nodes + NODES; n++)
		assert_int_equal(lb_sticky_count(n->table, n->now.ms).clients, 10);
}

static void other_prefixes_learn_nothing(void **state)
{
	rule.sticky.ipv4_prefix = 24;
	lb_sticky_configure(nodes[1].table, &rule, nodes[1].now.ms);
	visit(&nodes[0], 0, &one);
	run(1000);
	assert_int_equal(backends_of(0), 100);
}

static void random_histories_end_in_agreement_and_silence(void **state)
{
	struct lb_sticky_client *flows[NODES][8] = {};
	unsigned int seed = 1;

	for (unsigned int history = 0; history < 200; history++) {
		for (unsigned int i = 0; i < 60; i++) {
			const unsigned int at = (unsigned int)rand_r(&seed) % NODES;
			const unsigned int client = (unsigned int)rand_r(&seed) % 8;
			const int what = rand_r(&seed) % 16;
			struct node *n = &nodes[at];

			if (flows[at][client])
				lb_sticky_release(&flows[at][client], n->now.ms);
			else if (what < 10)
				flows[at][client] = open_flow(n, client, what % 2 ? &one : &two);
			else if (what == 10)
				lb_sticky_clear_everywhere(n->table, &all, n->now);
			else if (what == 11)
				n->cut_off = !n->cut_off;
			else
				run(STEP_MS);
		}
		for (unsigned int i = 0; i < NODES; i++)
			nodes[i].cut_off = false;
		run(2000);
		for (uint32_t client = 0; client < 8; client++)
			assert_int_equal(backends_of(client) % 111, 0);
	}
	for (unsigned int i = 0; i < NODES * 8; i++)
		lb_sticky_release(&flows[i / 8][i % 8], nodes[i / 8].now.ms);
	run(2000);
	assert_int_equal(run(TTL), 0);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(an_update_goes_once_around_and_expires_everywhere),
		TEST(use_on_one_node_keeps_a_client_on_all),
		TEST(a_move_wins_although_its_clock_is_behind),
		TEST(a_trial_is_no_update),
		TEST(of_two_first_choices_the_one_with_a_flow_wins_or_else_the_later),
		TEST(a_node_keeps_its_backend_if_the_other_is_unusable_there),
		TEST(a_cleared_client_does_not_come_back),
		TEST(a_drain_clears_only_its_own_node),
		TEST(an_adopted_flow_overrides_no_choice),
		TEST(a_rebooted_node_gets_all_clients_with_their_ages),
		TEST(full_tables_keep_the_latest_clients_and_fall_silent),
		TEST(other_prefixes_learn_nothing),
		TEST(random_histories_end_in_agreement_and_silence),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
