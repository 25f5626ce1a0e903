/* SPDX-License-Identifier: MIT */
/*
 * How the nodes of a cluster divide the connection limit of a client, and that the client can use
 * all of it.
 */
#include "rule/limits/client_connection_limit.h"

#include "cluster_clients.h"
#include "rounds.h"

static void a_client_at_one_node_gets_all_of_it(void **state)
{
	static const uint32_t limits[] = {1, 2, 4, 5, 7, 10, 23, 100};

	for (size_t i = 0; i < LB_ARRAY_SIZE(limits); i++) {
		struct field f;

		open_field(&f, limits[i], 1, 70 + i);
		want(&f, 0, 0, 0, 0, limits[i] + 50, 0);
		go(&f, 3000);
		assert_int_equal(sum(&f, 0), limits[i]);
		assert_int_equal(f.most, limits[i]);
		close_field(&f);
	}
}

static void a_client_everywhere_gets_all_of_it_and_no_more(void **state)
{
	static const uint32_t limits[] = {1, 2, 4, 5, 7, 10, 23, 100};

	for (size_t i = 0; i < LB_ARRAY_SIZE(limits); i++) {
		struct field f;

		open_field(&f, limits[i], 1, 80 + i);
		want(&f, 0, 100, 100, 100, 100, 100);
		go(&f, 3000);
		assert_int_equal(sum(&f, 0), limits[i]);
		assert_int_equal(f.most, limits[i]);
		close_field(&f);
	}
}

static void an_ipv6_prefix_is_one_client_for_all_nodes(void **state)
{
	struct field f;

	open_field(&f, 10, 1, 89);
	f.ipv6 = true;
	want(&f, 0, 100, 100, 100, 100, 100);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 10);
	assert_int_equal(f.most, 10);
	close_field(&f);
}

static void what_grows_slowly_is_never_refused(void **state)
{
	struct field f;

	open_field(&f, 50, 1, 90);
	for (uint32_t n = 1; n <= 50; n++) {
		want(&f, 0, 0, 0, n, 0, 0);
		go(&f, 500);
	}
	assert_int_equal(sum(&f, 0), 50);
	assert_int_equal(f.refused, 0);
	close_field(&f);
}

static void connections_follow_the_client(void **state)
{
	struct field f;

	open_field(&f, 10, 1, 91);
	for (uint32_t i = 0; i < 3 * NODES; i++) {
		want(&f, 0, 0, 0, 0, 0, 0);
		f.nodes[i % NODES].wants[0] = 20;
		go(&f, 4000);
		assert_int_equal(f.nodes[i % NODES].has[0], 10);
	}
	/*
	 * Connections that end at node 4 become available to node 3, while the other ones stay
	 * open.
	 */
	want(&f, 0, 0, 0, 0, 20, 6);
	go(&f, 2000);
	assert_int_equal(f.nodes[4].has[0], 6);
	assert_int_equal(f.nodes[3].has[0], 4);
	assert_int_equal(f.most, 10);
	close_field(&f);
}

static void what_nobody_has_asked_for_is_known_all_the_same(void **state)
{
	struct field f;

	/* Node 1 has too few connections to report them to other nodes. */
	open_field(&f, 40, 1, 92);
	want(&f, 0, 0, 3, 0, 0, 0);
	go(&f, 1000);
	assert_int_equal(sent(&f), 0);
	want(&f, 0, 100, 3, 0, 0, 0);
	go(&f, 3000);
	assert_int_equal(f.nodes[0].has[0], 37);
	assert_int_equal(f.most, 40);
	close_field(&f);
}

static void who_is_far_from_the_limit_is_not_talked_of(void **state)
{
	struct field f;
	uint64_t before;

	open_field(&f, 10, 1, 93);
	want(&f, 0, 20, 1, 0, 0, 0);
	go(&f, 3000);
	assert_true(sent(&f) > 20);
	want(&f, 0, 0, 0, 0, 0, 0);
	go(&f, 6000);
	before = sent(&f);
	go(&f, 10000);
	assert_int_equal(sent(&f), before);
	want(&f, 0, 1, 1, 1, 1, 1);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 5);
	close_field(&f);
}

static void an_evil_network_lets_nobody_have_more(void **state)
{
	uint64_t random = 17, had = 0;
	struct field f;

	open_field(&f, 12, 4, 94);
	f.sim.loss_permille = 200;
	f.sim.double_permille = 200;
	f.sim.jitter_us = 300 * MS;
	for (uint32_t i = 0; i < 200; i++) {
		struct sim_node *n = &f.sim.nodes[lb_random_next(&random) % NODES];

		for (uint32_t c = 0; c < f.clients; c++)
			f.nodes[lb_random_next(&random) % NODES].wants[c] =
				(uint32_t)(lb_random_next(&random) % 15);
		if (i % 3 == 0)
			n->group = !n->group;
		if (i % 5 == 0)
			n->stopped_us = f.sim.now_us + 1500 * MS;
		go(&f, 200 + lb_random_next(&random) % 2000);
		for (uint32_t c = 0; c < f.clients; c++)
			had += sum(&f, c);
	}
	print_message("20 %% lost, late, doubled, cut and stopped: %u of %u at most, %.1f on "
		      "average\n",
		      f.most, f.max, (double)had / 200 / f.clients);
	assert_int_equal(f.most, f.max);
	assert_true(had / 200 / f.clients >= f.max * 2 / 3);
	close_field(&f);
}

/* After any history of connections, clients that want a connection get each free one. */
static void no_connection_is_lost_to_all_of_them(void **state)
{
	uint64_t random = 18;
	uint32_t lost = 0;
	struct field f;

	open_field(&f, 12, 1, 104);
	for (uint32_t i = 0; i < RANDOM_ROUNDS(1000); i++) {
		uint32_t all = 0, part = (uint32_t)(lb_random_next(&random) % NODES);

		for (uint32_t j = 0; j < 5; j++) {
			f.nodes[lb_random_next(&random) % NODES].wants[0] =
				(uint32_t)(lb_random_next(&random) % 8);
			go(&f, lb_random_next(&random) % 400);
		}
		/* One node is cut off until the others consider it dead, and then returns. */
		if (i % 10 == 0) {
			f.sim.nodes[part].group = 1;
			go(&f, 20000);
			f.sim.nodes[part].group = 0;
			go(&f, 20000);
		}
		/* The demand of a refused client counts for 3 s. */
		go(&f, 7000);
		for (uint32_t j = 0; j < NODES; j++)
			all += f.nodes[j].wants[0];
		if (sum(&f, 0) != (all < f.max ? all : f.max)) {
			lost++;
			print_message("%u: %u of %u\n", i, sum(&f, 0), all);
		}
	}
	assert_int_equal(lost, 0);
	assert_int_equal(f.most, f.max);
	close_field(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_client_at_one_node_gets_all_of_it),
		cmocka_unit_test(a_client_everywhere_gets_all_of_it_and_no_more),
		cmocka_unit_test(an_ipv6_prefix_is_one_client_for_all_nodes),
		cmocka_unit_test(what_grows_slowly_is_never_refused),
		cmocka_unit_test(connections_follow_the_client),
		cmocka_unit_test(what_nobody_has_asked_for_is_known_all_the_same),
		cmocka_unit_test(who_is_far_from_the_limit_is_not_talked_of),
		cmocka_unit_test(an_evil_network_lets_nobody_have_more),
		cmocka_unit_test(no_connection_is_lost_to_all_of_them),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
