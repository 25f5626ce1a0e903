/* SPDX-License-Identifier: MIT */
/*
 * Client connection limits of a cluster when nodes are cut off, restart or join, and when limits
 * change. No client gets a new connection beyond the limit.
 */
#include "rule/limits/client_connection_limit.h"

#include "cluster_clients.h"

static void a_partition_keeps_what_each_side_has(void **state)
{
	struct field f;

	open_field(&f, 10, 1, 95);
	want(&f, 0, 0, 0, 0, 0, 8);
	go(&f, 2000);
	assert_int_equal(f.nodes[4].has[0], 8);
	for (uint32_t i = 3; i < NODES; i++)
		f.sim.nodes[i].group = 1;
	/*
	 * The cluster splits into nodes 0-2 and nodes 3-4. Quota that nodes 0-2 have leased to node
	 * 4 stays unavailable to them, even after they consider node 4 dead.
	 */
	want(&f, 0, 20, 20, 20, 0, 8);
	go(&f, 60000);
	assert_in_range(sum(&f, 0), 8, 10);
	/*
	 * Connections that node 4 closes do not become available to other nodes. The lenders count
	 * them as in use until they hear from node 4.
	 */
	want(&f, 0, 20, 20, 20, 20, 2);
	go(&f, 10000);
	assert_true(sum(&f, 0) < 10);
	for (uint32_t i = 3; i < NODES; i++)
		f.sim.nodes[i].group = 0;
	go(&f, 30000);
	assert_int_equal(sum(&f, 0), 10);
	assert_int_equal(f.most, 10);
	close_field(&f);
}

static void restart(struct field *f, uint32_t i)
{
	close_node(f, i);
	open_node(f, i, NODES);
	for (uint32_t j = 0; j < NODES; j++)
		if (j != i)
			assert_int_equal(lb_limits_join(f->nodes[i].limits, f->sim.nodes[j].id,
							sim_clock(&f->sim.nodes[i])),
					 0);
}

static void who_had_lent_and_is_restarted_hears_of_it(void **state)
{
	struct field f;

	open_field(&f, 20, 1, 96);
	want(&f, 0, 20, 0, 0, 0, 0);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 20);
	for (uint32_t i = 1; i < NODES; i++)
		restart(&f, i);
	go(&f, 500);
	want(&f, 0, 20, 20, 20, 20, 20);
	go(&f, 3000);
	assert_int_equal(f.most, 20);
	/* Node 0 closes half of its 20 connections, and the other nodes get them. */
	want(&f, 0, 10, 20, 20, 20, 20);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 20);
	assert_int_equal(f.most, 20);
	close_field(&f);
}

static void who_has_borrowed_and_is_restarted_owes_nothing(void **state)
{
	struct field f;

	open_field(&f, 20, 1, 97);
	want(&f, 0, 20, 0, 0, 0, 0);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 20);
	restart(&f, 0);
	want(&f, 0, 0, 0, 20, 0, 0);
	go(&f, 3000);
	assert_int_equal(f.nodes[2].has[0], 20);
	close_field(&f);
}

static void a_node_that_joins_waits_for_what_is_too_much(void **state)
{
	struct field f;

	open_field(&f, 20, 1, 98);
	/* With a minimum cluster size of 1, each node is alone at first and has the whole limit. */
	for (uint32_t i = 0; i < NODES; i++) {
		close_node(&f, i);
		open_node(&f, i, 1);
	}
	want(&f, 0, 20, 0, 0, 0, 0);
	go(&f, 1000);
	assert_int_equal(sum(&f, 0), 20);
	for (uint32_t i = 0; i < NODES; i++)
		for (uint32_t j = 0; j < NODES; j++)
			if (j != i)
				(void)lb_limits_join(f.nodes[i].limits, f.sim.nodes[j].id,
						     sim_clock(&f.sim.nodes[i]));
	go(&f, 500);
	want(&f, 0, 20, 20, 20, 20, 20);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 20);
	want(&f, 0, 4, 20, 20, 20, 20);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 20);
	assert_int_equal(f.most, 20);
	close_field(&f);
}

/* The connections are adopted, like those of flows that were grafted before the daemon started. */
static void what_was_adopted_is_told_to_others(void **state)
{
	struct lb_addr from = client(0);
	struct field f;

	open_field(&f, 20, 1, 102);
	for (uint32_t i = 0; i < 20; i++)
		assert_true(lb_client_connection_limit_adopt(f.nodes[2].limit, &from));
	f.nodes[2].has[0] = 20;
	want(&f, 0, 0, 0, 20, 0, 0);
	go(&f, 500);
	want(&f, 0, 20, 20, 20, 20, 20);
	go(&f, 3000);
	assert_int_equal(f.most, 20);
	want(&f, 0, 20, 20, 10, 20, 20);
	go(&f, 5000);
	assert_int_equal(sum(&f, 0), 20);
	assert_int_equal(f.most, 20);
	close_field(&f);
}

static void set_max(struct field *f, uint32_t max)
{
	for (uint32_t i = 0; i < NODES; i++)
		lb_client_connection_limit_set(f->nodes[i].limit, max);
	f->max = max;
}

static void what_a_smaller_limit_makes_many_is_told_to_others(void **state)
{
	struct field f;

	/*
	 * Each node has fewer connections than its own quota of 8, so the nodes exchange nothing.
	 */
	open_field(&f, 40, 1, 103);
	want(&f, 0, 4, 4, 4, 0, 0);
	go(&f, 1000);
	assert_int_equal(sent(&f), 0);
	/* The smaller limit leaves each node an own quota of 2 connections. */
	set_max(&f, 10);
	go(&f, 500);
	want(&f, 0, 4, 4, 4, 20, 20);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 12);
	close_field(&f);
}

static void a_limit_that_changes_cuts_nobody(void **state)
{
	struct field f;

	open_field(&f, 20, 1, 99);
	want(&f, 0, 20, 0, 0, 5, 0);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 20);
	set_max(&f, 10);
	go(&f, 500);
	want(&f, 0, 4, 4, 4, 20, 0);
	go(&f, 3000);
	assert_int_equal(f.most, 20);
	assert_int_equal(sum(&f, 0), 10);
	set_max(&f, 30);
	want(&f, 0, 20, 20, 20, 20, 20);
	go(&f, 3000);
	assert_int_equal(sum(&f, 0), 30);
	assert_int_equal(f.most, 30);
	close_field(&f);
}

static void more_clients_than_there_is_room_for_have_their_parts(void **state)
{
	struct lb_limits_report r;
	struct field f;
	uint32_t all = 0;

	open_field(&f, 10, CLIENTS, 100);
	for (uint32_t c = 0; c < CLIENTS; c++)
		want(&f, c, 10, 10, 10, 10, 10);
	go(&f, 3000);
	for (uint32_t c = 0; c < CLIENTS; c++) {
		assert_in_range(sum(&f, c), 9, 10);
		all += sum(&f, c);
	}
	lb_limits_look(f.nodes[0].limits, sim_clock(&f.sim.nodes[0]), &r, NULL, NULL);
	assert_int_equal(r.keys, LB_LIMITS_KEYS_MAX);
	assert_true(r.counts.untracked > 0);
	assert_int_equal(f.most, 10);
	assert_int_equal(all, CLIENTS * 10);
	close_field(&f);
}

static void alone_again_it_is_this_node_s_limit(void **state)
{
	struct field f;

	open_field(&f, 10, 1, 101);
	want(&f, 0, 4, 20, 0, 0, 0);
	go(&f, 5000);
	assert_int_equal(sum(&f, 0), 10);
	for (uint32_t i = 0; i < NODES; i++)
		lb_client_connection_limit_share(f.nodes[i].limit, NULL, NULL);
	want(&f, 0, 20, 20, 20, 0, 0);
	go(&f, 1000);
	for (uint32_t i = 0; i < 3; i++)
		assert_int_equal(f.nodes[i].has[0], 10);
	/*
	 * The nodes share the limit again. Connections beyond it stay open, and no new ones are
	 * admitted.
	 */
	for (uint32_t i = 0; i < NODES; i++)
		lb_client_connection_limit_share(f.nodes[i].limit, f.nodes[i].limits, "r");
	go(&f, 500);
	want(&f, 0, 20, 20, 20, 20, 20);
	go(&f, 2000);
	assert_int_equal(sum(&f, 0), 30);
	want(&f, 0, 1, 1, 1, 20, 20);
	go(&f, 5000);
	assert_int_equal(sum(&f, 0), 10);
	close_field(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_partition_keeps_what_each_side_has),
		cmocka_unit_test(who_had_lent_and_is_restarted_hears_of_it),
		cmocka_unit_test(who_has_borrowed_and_is_restarted_owes_nothing),
		cmocka_unit_test(a_node_that_joins_waits_for_what_is_too_much),
		cmocka_unit_test(what_was_adopted_is_told_to_others),
		cmocka_unit_test(what_a_smaller_limit_makes_many_is_told_to_others),
		cmocka_unit_test(a_limit_that_changes_cuts_nobody),
		cmocka_unit_test(more_clients_than_there_is_room_for_have_their_parts),
		cmocka_unit_test(alone_again_it_is_this_node_s_limit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
