/* SPDX-License-Identifier: MIT */
/* The life of entries, and the walks over them. No datagram is sent, and no flow has a port. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/param.h>

#include <cmocka.h>

#include <lb/flow.h>

#include "rule/limits/rule_limit.h"
#include "udp/internal.h"
#include "udp/report.h"
#include "unit/backend/balance/fixture.h"

#define ENTRIES   100000u
#define BACKENDS  100u
#define NS_PER_MS 1000000ull

static struct lb_udp_meta meta;
static struct lb_udp_table table;
static struct lb_counters counters;
static struct lb_account account;
static struct lb_fd_budget fds;
static struct lb_rule_config config;
static struct lb_rule rule;
static struct lb_udp *udp;

static int begin(void **state)
{
	meta = (struct lb_udp_meta){0};
	table = (struct lb_udp_table){
		&meta,
		calloc(2 * (size_t)lb_udp_table_buckets(ENTRIES), sizeof(*table.index)),
		calloc(ENTRIES, sizeof(*table.flows)),
	};
	counters = (struct lb_counters){0};
	account = (struct lb_account){.counters = &counters};
	config = (struct lb_rule_config){.name = "u", .protocol = LB_PROTOCOL_UDP};
	config.on_down = LB_ON_DOWN_RESET;
	config.udp = (struct lb_rule_udp_config){.answers = LB_ANSWERS_ANY, .rest_ms = 3600000};
	setup(NULL, BACKENDS, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	rule = (struct lb_rule){.config = &config, .id = 1, .pool = &fx.pool, .select = fx.select};
	if (lb_udp_table_format(&table, ENTRIES) || lb_loop_new(&account.loop) ||
	    lb_rule_limit_new(&rule.limit, &(struct lb_rule_config){.max_connections = 0}))
		return -1;
	return lb_udp_new(&udp, &(struct lb_udp_opts){.account = &account,
						      .table = table,
						      .history_fd = -1,
						      .fds = &fds,
						      .port_min = 61100,
						      .port_max = 61100});
}

/* All that the flows have held is given back in the end. */
static int end(void **state)
{
	lb_udp_observe(NULL, &rule);
	lb_udp_free(&udp);
	assert_int_equal(counters.active, 0);
	for (uint32_t i = 0; i < BACKENDS; i++)
		assert_int_equal(lb_backend_active(&fx.backends[i]), 0);
	lb_loop_free(account.loop);
	lb_rule_limit_free(&rule.limit);
	lb_select_free(&fx.select);
	free(table.index);
	free(table.flows);
	return 0;
}

/* Opens a flow whose only datagram came <ago_ms> ago. */
static struct lb_udp_entry *open_flow(uint64_t ago_ms)
{
	struct lb_udp_entry *e = lb_udp_entry_take(udp);
	struct lb_udp_flow *f = lb_udp_flow_of(e);

	e->rule = &rule;
	e->backend = take();
	assert_true(lb_slots_take_rule(&e->slots));
	lb_account_open(&account, &rule, 1);
	f->begin_ns = lb_loop_now_ns(account.loop) - ago_ms * NS_PER_MS;
	lb_udp_count(f, LB_LEG_CLIENT, 1, 10, 10, f->begin_ns);
	lb_udp_set_stage(f, LB_UDP_OPEN);
	lb_udp_watch(e);
	return e;
}

static void iterate(void)
{
	lb_loop_stop(account.loop);
	assert_int_equal(lb_loop_run(account.loop), 0);
}

static void run_until_ends(uint64_t count)
{
	for (uint64_t limit_ms = lb_loop_now_ms(account.loop) + 60000; account.ends.all < count;) {
		assert_true(lb_loop_now_ms(account.loop) < limit_ms);
		iterate();
	}
}

static void a_datagram_of_either_leg_keeps_a_flow(void **state)
{
	struct lb_udp_entry *answered;

	config.timeouts.idle_ms = 5000;
	answered = open_flow(5000);
	lb_udp_count(lb_udp_flow_of(answered), LB_LEG_BACKEND, 2, 30, 15,
		     lb_loop_now_ns(account.loop));
	open_flow(5000);
	run_until_ends(1);
	assert_true(answered->is_open);
	assert_int_equal(counters.ends[LB_REASON_IDLE], 1);
	lb_udp_account(answered);
	assert_int_equal(counters.datagrams[0], 2);
	assert_int_equal(counters.datagrams[1], 2);
	assert_int_equal(counters.bytes[1], 30);
}

static void an_entry_is_taken_again_only_after_its_rest(void **state)
{
	struct lb_udp_entry *first;

	meta.entries = 1;
	config.udp.rest_ms = 10;
	first = open_flow(0);
	lb_udp_end(first, LB_REASON_KILLED, 0);
	lb_udp_count(lb_udp_flow_of(first), LB_LEG_BACKEND, 3, 3, 1, 1);
	assert_null(lb_udp_entry_take(udp));
	assert_int_equal(lb_udp_report(udp).flows, 0);
	while (lb_udp_report(udp).entries)
		iterate();
	assert_int_equal(lb_udp_report(udp).late, 3);
	assert_ptr_equal(open_flow(0), first);
}

static void long_rests_end_together_and_never_early(void **state)
{
	struct lb_udp_entry *e = open_flow(0);
	uint64_t before_ns = lb_loop_now_ns(account.loop), until_ns;

	config.udp.rest_ms = 1000;
	lb_udp_end(e, LB_REASON_KILLED, 0);
	until_ns = lb_udp_flow_of(e)->rest_until_ns;
	assert_in_range(until_ns, before_ns + 1000000000,
			lb_loop_now_ns(account.loop) + 1020000000);
	assert_int_equal(until_ns / 1000000 % 20, 0);
}

static void a_datagram_that_is_counted_in_a_free_entry_is_not_inherited(void **state)
{
	struct lb_udp_entry *e = open_flow(0);
	struct lb_udp_flow *f = lb_udp_flow_of(e);

	config.udp.rest_ms = 10;
	lb_udp_end(e, LB_REASON_KILLED, 0);
	lb_udp_end_rest(e);
	lb_udp_count(f, LB_LEG_BACKEND, 1, 100, 100, 1);
	assert_ptr_equal(open_flow(0), e);
	assert_int_equal(f->side[LB_LEG_BACKEND].bytes, 0);
	assert_int_equal(f->first_ns, 0);
}

/* No socket sees a datagram here, as with flows in the kernel. */
static void the_flows_of_an_ejected_backend_end_in_the_next_iterations(void **state)
{
	lb_udp_observe(udp, &rule);
	for (uint32_t i = 0; i < 2 * BACKENDS; i++)
		open_flow(0);
	assert_int_equal(lb_select_mark(fx.select, &fx.backends[7], LB_BACKEND_EJECTED, true), 0);
	assert_int_equal(lb_select_mark(fx.select, &fx.backends[8], LB_BACKEND_DRAINS, true), 0);
	iterate();
	iterate();
	assert_int_equal(lb_backend_active(&fx.backends[7]), 0);
	assert_int_equal(counters.ends[LB_REASON_BACKEND_DOWN], 2);
	assert_int_equal(account.ends.all, 2);
}

static void ejected_backends_keep_their_flows_while_there_is_no_other(void **state)
{
	struct lb_udp_entry *e = open_flow(0);
	enum lb_reason reason;

	for (uint32_t i = 0; i < BACKENDS; i++)
		lb_select_mark_only(fx.select, &fx.backends[i], LB_BACKEND_EJECTED, true);
	assert_int_equal(lb_select_rebalance(fx.select), 0);
	assert_false(lb_udp_lost_backend(e, &reason));
	note(e->backend->index, false);
	assert_true(lb_udp_lost_backend(e, &reason));
}

/* Returns the number of slices that it takes to end <which>. */
static uint32_t cut(struct lb_flows which)
{
	struct lb_flow_cursor s = {.store = lb_udp_flows(udp, 0),
				   .visitor = LB_FLOW_CUTTER(which, LB_REASON_DRAINED)};
	uint32_t slices = 0;
	bool more;

	do {
		size_t before = s.count;

		more = lb_flow_slice(&s);
		assert_in_range(s.count - before, 0, 256);
		slices++;
	} while (more);
	return slices;
}

static void many_flows_end_in_slices_and_a_backend_pays_only_for_its_own(void **state)
{
	for (uint32_t i = 0; i < ENTRIES; i++)
		open_flow(0);
	for (uint32_t i = 0; i < BACKENDS / 2; i++)
		assert_int_equal(cut(LB_FLOWS_OF_BACKEND(fx.backends[i].id)),
				 howmany(ENTRIES / BACKENDS, 256));
	assert_int_equal(lb_udp_report(udp).flows, ENTRIES / 2);
	cut(LB_FLOWS_OF_RULE(rule.id));
	assert_int_equal(account.ends.all, ENTRIES);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)
	const struct CMUnitTest tests[] = {
		TEST(a_datagram_of_either_leg_keeps_a_flow),
		TEST(an_entry_is_taken_again_only_after_its_rest),
		TEST(long_rests_end_together_and_never_early),
		TEST(a_datagram_that_is_counted_in_a_free_entry_is_not_inherited),
		TEST(the_flows_of_an_ejected_backend_end_in_the_next_iterations),
		TEST(ejected_backends_keep_their_flows_while_there_is_no_other),
		TEST(many_flows_end_in_slices_and_a_backend_pays_only_for_its_own),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
