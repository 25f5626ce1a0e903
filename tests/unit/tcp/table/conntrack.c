/* SPDX-License-Identifier: MIT */
#include "tcp/table/conntrack.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "tcp/table/check/keepalive.h"
#include "tcp/table/knock.h"
#include "unit/tcp/table/table.h"

static unsigned int knocks;

int lb_knock_begin(const struct lb_graft_table *table, const struct lb_graft *g)
{
	knocks++;
	return -EPERM;
}

bool lb_knock_is_heard(int fd)
{
	return false;
}

void lb_knock_end(int fd)
{
}

static struct lb_graft *between(uint32_t pair, uint32_t client_if, uint32_t backend_if)
{
	struct lb_graft *g = living(pair);

	g->leg[LB_LEG_BACKEND].ifindex = client_if;
	g->leg[LB_LEG_CLIENT].ifindex = backend_if;
	return g;
}

static void both_entries_are_held_and_renewed(void **state)
{
	fx.conntrack_used = true;
	start();
	between(0, 2, 3);
	advance(1500);
	assert_int_equal(fx.held, 2);
	assert_int_equal(fx.last_held.saddr[0], htonl(0xc0000202));
	assert_int_equal(fx.last_held.sport, htons(20000));
	assert_int_equal(fx.last_held.dport, htons(80));
	fx.config.timeouts.idle_ms = 0;
	advance((LB_CONNTRACK_RENEW_S - 3) * 1000);
	assert_int_equal(fx.held, 2);
	advance(4000);
	assert_int_equal(fx.held, 4);
}

static void they_are_forgotten_when_the_flow_is_over(void **state)
{
	struct lb_graft *g;

	fx.conntrack_used = true;
	start();
	g = between(0, 2, 3);
	advance(1500);
	assert_int_equal(fx.forgotten, 0);
	g->leg[0].flags = g->leg[1].flags = LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	tell(0);
	/* The client's at once, because rules count it. */
	assert_int_equal(fx.forgotten, 1);
	assert_int_equal(fx.last_forgotten.sport, htons(4000));
	advance(1500);
	assert_gone(0);
	assert_int_equal(fx.forgotten, 2);
	assert_int_equal(fx.last_forgotten.dport, htons(20000));
}

static void a_probe_after_both_fins_leaves_no_open_entry(void **state)
{
	struct lb_graft *g;

	fx.conntrack_used = true;
	start();
	g = between(0, 2, 3);
	advance(1500);
	assert_int_equal(lb_graft_probe_peer(g, LB_LEG_CLIENT), 0);
	assert_true(fx.held == 3 && !fx.forgotten);
	g->leg[0].flags = g->leg[1].flags = LB_GRAFT_FIN;
	tell(0);
	assert_int_equal(lb_graft_probe_peer(g, LB_LEG_CLIENT), 0);
	assert_true(fx.held == 4 && fx.forgotten == 2);
}

static void a_port_of_the_path_nat_stays_claimed(void **state)
{
	struct lb_graft *g;

	fx.conntrack_used = true;
	start();
	g = between(0, 2, 3);
	advance(1500);
	g->leg[0].flags = g->leg[1].flags = LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	g->leg[LB_LEG_CLIENT].flags |= LB_GRAFT_BEGAN_AS_NAT;
	tell(0);
	advance(1500);
	assert_int_equal(fx.retired, 1);
	assert_int_equal(fx.forgotten, 1);
	assert_int_equal(fx.last_forgotten.sport, htons(4000));
}

static void a_table_that_comes_into_use_later_is_told(void **state)
{
	start();
	between(0, 2, 3);
	advance(3000);
	assert_int_equal(fx.held, 0);
	fx.conntrack_used = true;
	advance(1500);
	assert_int_equal(fx.held, 2);
}

/* Otherwise all flows together would fill the table at once, and keep new connections out. */
static void after_a_crowded_table_each_flow_waits_for_its_turn(void **state)
{
	fx.conntrack_used = fx.conntrack_crowded = true;
	start();
	between(0, 2, 3);
	advance(1500);
	fx.conntrack_crowded = false;
	fx.held = 0;
	fx.config.timeouts.idle_ms = 0;
	advance((LB_CONNTRACK_RENEW_S - 3) * 1000);
	assert_int_equal(fx.held, 0);
	advance(4000);
	assert_int_equal(fx.held, 2);
}

static void crowd_for_a_moment(void)
{
	fx.conntrack_used = true;
	knocks = 0;
	start();
	between(0, 2, 3);
	advance(1500);
	fx.conntrack_crowded = true;
	advance(3000);
	fx.conntrack_crowded = false;
}

static void a_deletion_soon_after_a_crowded_table_is_noticed(void **state)
{
	crowd_for_a_moment();
	advance(3000);
	fx.conntrack_missing = true;
	advance(3000);
	assert_true(knocks);
}

static void an_entry_that_a_crowded_table_has_lost_is_no_deletion(void **state)
{
	crowd_for_a_moment();
	fx.conntrack_missing = true;
	advance(6000);
	assert_false(knocks);
}

static void the_firewall_is_asked_before_that_entry_comes_back(void **state)
{
	crowd_for_a_moment();
	fx.conntrack_missing = true;
	fx.config.timeouts.idle_ms = 0;
	for (unsigned int s = 0; s < LB_CONNTRACK_RENEW_S + 3 && !knocks; s++)
		advance(1000);
	assert_true(knocks);
}

static void a_deletion_that_empties_the_table_at_once_is_noticed(void **state)
{
	fx.conntrack_was_tracking = fx.conntrack_missing = true;
	knocks = 0;
	start();
	between(0, 2, 3);
	advance(4000);
	assert_true(knocks);
}

static void behind_a_bridge_the_clients_entry_stays_for_the_last_packets(void **state)
{
	struct lb_graft *g;

	fx.conntrack_used = true;
	start();
	g = between(0, BRIDGE, 3);
	advance(1500);
	assert_int_equal(fx.held, 2);
	g->leg[0].flags = g->leg[1].flags = LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	tell(0);
	assert_int_equal(fx.forgotten, 0);
	advance(1500);
	assert_gone(0);
	assert_int_equal(fx.forgotten, 2);
}

static void an_end_on_this_host_needs_no_help_but_two_do(void **state)
{
	fx.conntrack_used = true;
	start();
	between(0, 2, 0);
	advance(1500);
	assert_int_equal(fx.held, 1);
	assert_int_equal(fx.last_held.sport, htons(4000));
	between(1, 0, 0);
	advance(1500);
	assert_int_equal(fx.held, 3);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(both_entries_are_held_and_renewed, setup, teardown),
		cmocka_unit_test_setup_teardown(they_are_forgotten_when_the_flow_is_over, setup,
						teardown),
		cmocka_unit_test_setup_teardown(a_probe_after_both_fins_leaves_no_open_entry, setup,
						teardown),
		cmocka_unit_test_setup_teardown(a_port_of_the_path_nat_stays_claimed, setup,
						teardown),
		cmocka_unit_test_setup_teardown(
			a_deletion_that_empties_the_table_at_once_is_noticed, setup, teardown),
		cmocka_unit_test_setup_teardown(a_table_that_comes_into_use_later_is_told, setup,
						teardown),
		cmocka_unit_test_setup_teardown(after_a_crowded_table_each_flow_waits_for_its_turn,
						setup, teardown),
		cmocka_unit_test_setup_teardown(a_deletion_soon_after_a_crowded_table_is_noticed,
						setup, teardown),
		cmocka_unit_test_setup_teardown(
			an_entry_that_a_crowded_table_has_lost_is_no_deletion, setup, teardown),
		cmocka_unit_test_setup_teardown(the_firewall_is_asked_before_that_entry_comes_back,
						setup, teardown),
		cmocka_unit_test_setup_teardown(
			behind_a_bridge_the_clients_entry_stays_for_the_last_packets, setup,
			teardown),
		cmocka_unit_test_setup_teardown(an_end_on_this_host_needs_no_help_but_two_do, setup,
						teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
