/* SPDX-License-Identifier: MIT */
/* Flows that another daemon has had during a takeover that failed. */
#include "tcp/table/away.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "rule/sticky.h"
#include "unit/tcp/table/table.h"

static void lend(void)
{
	lb_grafts_lend(fx.grafts, true);
	lb_flow_table_hand_over(fx.flows);
}

static void take_back(void)
{
	lb_grafts_lend(fx.grafts, false);
	lb_flow_table_take_back(fx.flows);
}

static void a_cut_meanwhile_ends_the_flows_when_they_are_back(void **state)
{
	start();
	living(0);
	lend();
	cut(LB_FLOWS_OF_BACKEND(fx.backend.id), LB_REASON_BACKEND_DOWN);
	assert_int_equal(fx.resets_count, 0);
	take_back();
	assert_int_equal(fx.resets_count, 2);
	assert_gone(0);
	assert_counted_out(LB_REASON_BACKEND_DOWN);
}

static void a_cut_meanwhile_spares_other_flows(void **state)
{
	start();
	living(0);
	lend();
	cut(LB_FLOWS_OF_BACKEND(fx.backend.id + 1), LB_REASON_BACKEND_DOWN);
	cut(LB_FLOWS_OF_RULE(fx.rule.id + 1), LB_REASON_DRAINED);
	take_back();
	lend();
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
	/* The other daemon has removed the flow, and uses its entry again. */
	fx.table[0].accept_ns++;
	take_back();
	assert_int_equal(fx.resets_count, 0);
	assert_int_equal(fx.backend.active, 1);
	assert_int_equal(fx.backend.holders, 2);
}

static void a_flow_keeps_its_backend_if_another_one_has_the_same_address(void **state)
{
	struct lb_backend twin = fx.backend, *set[] = {&twin, &fx.backend};

	start();
	living(0);
	fx.pool.backends = set;
	fx.pool.count = 2;
	lend();
	take_back();
	fx.pool.backends = fx.set;
	fx.pool.count = 1;
	assert_int_equal(twin.active, 0);
	assert_int_equal(fx.backend.active, 1);
}

static void a_flow_that_is_over_takes_no_slot_again(void **state)
{
	start();
	living(0)->leg[0].flags |= LB_GRAFT_RST;
	tell(0);
	lend();
	take_back();
	assert_int_equal(fx.backend.active, 0);
	advance(1100);
	assert_gone(0);
	assert_counted_out(LB_REASON_RESET_BY_CLIENT);
}

static void a_sticky_client_keeps_its_flow_and_stays_cleared(void **state)
{
	const struct lb_sticky_filter all = {};
	struct lb_sticky_record record;
	struct lb_addr client;

	fx.config.sticky = (struct lb_sticky_config){
		.enabled = true, .ttl_ms = 1000, .max_clients = 8, .ipv4_prefix = 32};
	fx.backend.identity = 5;
	assert_int_equal(lb_sticky_new(&fx.rule.sticky, LB_HASH_BY_ADDR), 0);
	lb_sticky_configure(fx.rule.sticky, &fx.config, lb_clock_ms());
	start();
	lb_graft_client(living(0), &client);
	lb_grafts_owner(fx.grafts, 0)->sticky = lb_rule_hold_client(&fx.rule, &client, &fx.backend);
	lend();
	assert_int_equal(lb_sticky_list(fx.rule.sticky, &all, lb_clock_ms() + 2000, &record, 1), 1);
	take_back();
	assert_int_equal(lb_sticky_list(fx.rule.sticky, &all, lb_clock_ms(), &record, 1), 1);
	assert_int_equal(record.flows, 1);
	assert_int_equal(lb_sticky_clear(fx.rule.sticky, &all, lb_clock_ms()), 1);
	lend();
	take_back();
	assert_int_equal(lb_sticky_list(fx.rule.sticky, &all, lb_clock_ms(), &record, 1), 0);
	lb_sticky_free(&fx.rule.sticky);
}

/* Starts while a session of the previous daemon still has entry 0. */
static void start_beside_previous(void)
{
	graft(0)->owner = LB_GRAFT_SESSION;
	has_other_users = true;
	start();
	has_other_users = false;
}

static void a_flow_that_the_previous_daemon_leaves_meanwhile_is_counted_once(void **state)
{
	start_beside_previous();
	lend();
	fx.table[0].owner = LB_GRAFT_KEPT;
	take_back();
	advance(1100);
	assert_int_equal(fx.grafts->kept, 1);
	assert_int_equal(fx.backend.active, 1);
	assert_int_equal(fx.counters[0].active, 1);
}

static void an_entry_of_the_previous_daemon_that_lingers_is_freed_once(void **state)
{
	start_beside_previous();
	lend();
	fx.table[0].owner = LB_GRAFT_LINGERS;
	fx.table[0].due_ns = fx.now_ns;
	take_back();
	advance(1100);
	assert_int_equal(lb_grafts_count_unused(fx.grafts), PAIRS);
}

static void offer_nothing(struct lb_flow_source *s, uint32_t entry, uint64_t min_age_ns)
{
}

static bool has_no_flows(struct lb_flow_source *s)
{
	return false;
}

static void an_entry_of_the_previous_daemon_that_the_program_got_stays_there(void **state)
{
	static struct lb_flow_source source = {
		.offer = offer_nothing, .has_flows = has_no_flows, .inherits = true};

	fx.source = &source;
	start_beside_previous();
	lend();
	fx.table[0] = (struct lb_graft){.owner = LB_GRAFT_BY_PROGRAM};
	take_back();
	lb_flow_table_adopt_rest(fx.flows);
	assert_int_equal(lb_grafts_count_unused(fx.grafts), PAIRS - 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_cut_meanwhile_ends_the_flows_when_they_are_back),
		TEST(a_cut_meanwhile_spares_other_flows),
		TEST(a_flow_keeps_its_backend_if_another_one_has_the_same_address),
		TEST(a_flow_that_is_over_takes_no_slot_again),
		TEST(a_sticky_client_keeps_its_flow_and_stays_cleared),
		TEST(a_flow_that_the_previous_daemon_leaves_meanwhile_is_counted_once),
		TEST(an_entry_of_the_previous_daemon_that_lingers_is_freed_once),
		TEST(an_entry_of_the_previous_daemon_that_the_program_got_stays_there),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
