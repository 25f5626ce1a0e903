/* SPDX-License-Identifier: MIT */
/* The slots of flows in a sticky rule that allows one connection, and one for each client. */
#include "flow/slots.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "backend/balance/sticky.h"
#include "rule/limits/client_connection_limit.h"
#include "rule/limits/rule_limit.h"
#include "unit/backend/balance/fixture.h"

static struct lb_rule rule;
static struct lb_addr client;

static int begin(void **state)
{
	const struct lb_rule_config config = {.sticky = {.enabled = true, .max_clients = 1}};

	setup(NULL, 1, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	rule = (struct lb_rule){.select = fx.select};
	assert_int_equal(lb_sticky_new(&rule.sticky, LB_HASH_BY_ADDR), 0);
	lb_sticky_configure(rule.sticky, &config, 0);
	return lb_addr_parse("192.0.2.9:4000", &client) ||
	       lb_rule_limit_new(&rule.limit, &(struct lb_rule_config){.max_connections = 1}) ||
	       lb_client_connection_limit_new(&rule.client_connection_limit, 1);
}

static void assert_counted(uint32_t flows)
{
	assert_int_equal(lb_backend_active(&fx.backends[0]), flows);
	assert_int_equal(lb_client_connection_limit_clients(rule.client_connection_limit), !!flows);
	assert_int_equal(lb_rule_limit_take(rule.limit), !flows);
	if (!flows)
		lb_rule_limit_release(rule.limit);
}

/* Each test has given back everything. */
static int end(void **state)
{
	assert_counted(0);
	assert_int_equal(fx.backends[0].holders, 1);
	assert_int_equal(lb_sticky_hold(rule.sticky, &client, NULL, 0)->flows, 1);
	lb_sticky_free(&rule.sticky);
	lb_client_connection_limit_free(&rule.client_connection_limit);
	lb_rule_limit_free(&rule.limit);
	lb_select_free(&fx.select);
	return 0;
}

static struct lb_flow_slots admitted(void)
{
	struct lb_flow_slots s = {.rule = &rule, .backend = take()};

	assert_true(lb_slots_take_client(&s, &client, 0));
	assert_true(lb_slots_take_rule(&s));
	lb_slots_hold_sticky(&s, &client, NULL);
	return s;
}

static void a_refused_flow_gives_back_only_what_it_took(void **state)
{
	struct lb_flow_slots first = admitted(), second = {.rule = &rule};

	assert_false(lb_slots_take_client(&second, &client, 0));
	assert_false(lb_slots_take_rule(&second));
	lb_slots_release(&second, &client);
	assert_counted(1);
	lb_slots_release(&first, &client);
	lb_slots_release(&first, &client);
}

static void a_vacated_flow_frees_the_limits_and_may_come_back(void **state)
{
	struct lb_flow_slots s = admitted();

	lb_slots_vacate(&s, &client);
	lb_slots_vacate(&s, &client);
	lb_slots_adopt_client(&s, &client);
	assert_counted(0);
	assert_int_equal(s.backend->holders, 2);
	assert_int_equal(s.sticky->flows, 1);
	lb_slots_adopt_all(&s, s.backend, &client);
	assert_counted(1);
	assert_int_equal(s.sticky->flows, 1);
	lb_slots_release(&s, &client);
}

static void moved_and_split_slots_are_given_back_once(void **state)
{
	struct lb_flow_slots session = admitted(), entry = lb_slots_move(&session);
	struct lb_flow_slots away = lb_slots_split(&entry);

	lb_slots_release(&session, &client);
	assert_int_equal(entry.sticky->flows, 1);
	lb_slots_release(&entry, &client);
	assert_counted(1);
	lb_slots_release(&away, &client);
}

static void adoption_exceeds_the_limits_and_counts_a_client_once(void **state)
{
	const struct lb_rule sni_route = {.of = &rule, .select = rule.select, .limit = rule.limit};
	struct lb_flow_slots first = admitted(), second = {.rule = &sni_route};

	lb_slots_adopt_all(&second, first.backend, &client);
	lb_slots_adopt_client(&second, &client);
	assert_counted(2);
	lb_slots_release(&first, &client);
	assert_counted(1);
	lb_slots_release(&second, &client);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)
	const struct CMUnitTest tests[] = {
		TEST(a_refused_flow_gives_back_only_what_it_took),
		TEST(a_vacated_flow_frees_the_limits_and_may_come_back),
		TEST(moved_and_split_slots_are_given_back_once),
		TEST(adoption_exceeds_the_limits_and_counts_a_client_once),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
