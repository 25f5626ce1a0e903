/* SPDX-License-Identifier: MIT */
/* Two rules that share a table of sticky clients. Each prefers another of two servers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "backend/balance/select.h"
#include "backend/balance/sticky.h"

#define CLIENTS 20000u

static struct lb_rule_config config;
static struct lb_sticky *table;
static struct rule {
	struct lb_pool *pool;
	struct lb_select *select;
	struct lb_backend *backends[2];
	uint64_t got[CLIENTS];
} rules[2];

static void make_rule(struct rule *r, char *first, char *second)
{
	assert_int_equal(lb_pool_new(&r->pool), 0);
	assert_int_equal(lb_select_new(&r->select, r->pool, LB_BALANCE_FIRST), 0);
	for (size_t i = 0; i < 2; i++) {
		const struct lb_backend_config backend = {.addr = i ? second : first, .weight = 1};
		struct lb_pool_entry *entry;
		struct lb_addr addr;

		assert_int_equal(lb_addr_parse(backend.addr, &addr), 0);
		assert_int_equal(lb_pool_new_entry(r->pool, &backend, &entry), 0);
		lb_pool_list_entry(entry);
		assert_int_equal(lb_pool_new_backend(entry, &config, &addr, false, &r->backends[i]),
				 0);
	}
	assert_int_equal(lb_select_change(r->select, r->backends, 2, LB_BALANCE_FIRST), 0);
	lb_select_set_sticky(r->select, &config);
}

static int set_up(void **state)
{
	config = (struct lb_rule_config){.sticky = {true, 1000000, CLIENTS, 32, 64, (char *)"t"}};
	assert_int_equal(lb_sticky_new(&table, lb_sticky_naming_of(&config)), 0);
	lb_sticky_configure(table, &config, 0);
	make_rule(&rules[0], (char *)"10.0.0.1:80", (char *)"10.0.0.2:80");
	make_rule(&rules[1], (char *)"10.0.0.2:443", (char *)"10.0.0.1:443");
	return 0;
}

static int tear_down(void **state)
{
	for (struct rule *r = rules; r < rules + 2; r++) {
		assert_int_equal(r->backends[0]->active + r->backends[1]->active, 0);
		lb_select_free(&r->select);
		lb_pool_free(&r->pool);
	}
	lb_sticky_free(&table);
	return 0;
}

static struct lb_sticky_client *hold(uint32_t client, uint64_t now_ms)
{
	const struct lb_addr addr = {.in4 = {AF_INET, .sin_addr = {client}}};

	return lb_sticky_hold(table, &addr, NULL, now_ms);
}

/* A short connection. Returns the last byte of its server's address. */
static uint32_t visit(const struct rule *r, uint32_t client, uint64_t now_ms)
{
	struct lb_select_ask ask = {.sticky = hold(client, now_ms)};
	struct lb_backend *b = lb_select_take(r->select, &ask, NULL);
	uint32_t server = ntohl(b->addr.in4.sin_addr.s_addr) & 0xff;

	lb_select_release(r->select, b);
	lb_sticky_release(&ask.sticky, now_ms);
	return server;
}

static void mark(uint8_t bit, bool on)
{
	assert_int_equal(lb_select_mark(rules[1].select, rules[1].backends[1], bit, on), 0);
}

static void *visit_all(void *arg)
{
	struct rule *r = arg;

	for (uint32_t i = 0; i < CLIENTS; i++)
		r->got[i] = visit(r, i, 1);
	return NULL;
}

static void first_connections_in_two_rules_agree(void **state)
{
	pthread_t other;

	assert_int_equal(pthread_create(&other, NULL, visit_all, &rules[1]), 0);
	visit_all(&rules[0]);
	assert_int_equal(pthread_join(other, NULL), 0);
	assert_memory_equal(rules[0].got, rules[1].got, sizeof(rules[0].got));
	assert_false(lb_sticky_move(hold(0, 1), 0, rules[0].backends[2 - rules[0].got[0]]));
}

static void only_a_client_with_flows_outlasts_a_failed_check_and_not_for_ever(void **state)
{
	assert_non_null(hold(1, 1));
	assert_true(visit(&rules[0], 1, 1) == 1 && visit(&rules[0], 2, 1) == 1);
	mark(LB_BACKEND_DOWN, true);
	assert_int_equal(visit(&rules[1], 1, 1000), 1);
	assert_int_equal(visit(&rules[1], 2, 1000), 2);
	mark(LB_BACKEND_DOWN, false);
	mark(LB_BACKEND_DOWN, true);
	assert_int_equal(visit(&rules[1], 1, 50000), 1);
	assert_int_equal(visit(&rules[1], 1, 80000), 2);
	assert_int_equal(visit(&rules[0], 1, 80000), 2);
}

static void another_rule_brings_no_client_after_the_deadline_of_a_drain(void **state)
{
	mark(LB_BACKEND_DRAINS, true);
	rules[1].backends[1]->drain_until_ms = 100;
	assert_int_equal(visit(&rules[0], 1, 99), 1);
	assert_int_equal(visit(&rules[1], 1, 99), 1);
	assert_int_equal(visit(&rules[1], 1, 100), 2);
}

static void other_flows_follow_a_retry_while_the_proven_backend_is_out(void **state)
{
	struct lb_select *sel = rules[1].select;
	struct lb_backend *own = rules[1].backends[1], *other = rules[1].backends[0];
	struct lb_select_ask retry = {.sticky = hold(1, 1), .only.id = other->id};

	lb_sticky_bind(retry.sticky, own);
	lb_sticky_prove(retry.sticky, own);
	assert_ptr_equal(lb_select_take(sel, &retry, NULL), other);
	assert_int_equal(retry.sticky->backend, lb_sticky_identity(table, own));
	lb_select_release(sel, other);
	mark(LB_BACKEND_DISABLED, true);
	assert_ptr_equal(lb_select_take(sel, &retry, NULL), other);
	assert_int_equal(retry.sticky->backend, lb_sticky_identity(table, other));
	lb_select_release(sel, other);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(first_connections_in_two_rules_agree),
		TEST(only_a_client_with_flows_outlasts_a_failed_check_and_not_for_ever),
		TEST(another_rule_brings_no_client_after_the_deadline_of_a_drain),
		TEST(other_flows_follow_a_retry_while_the_proven_backend_is_out),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
