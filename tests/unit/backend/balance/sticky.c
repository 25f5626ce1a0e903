/* SPDX-License-Identifier: MIT */
#include "backend/balance/sticky.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#define TTL 10000u

static struct lb_sticky *table;
static struct lb_rule_config rule;
static const struct lb_backend one = {.identity = 1}, two = {.identity = 2};
static const struct lb_sticky_filter all;
static struct {
	unsigned int resets, puts, drops;
	uint64_t until_ms;
} told;

static struct lb_sticky_client *hold(uint32_t number, const struct lb_backend *b, uint64_t now_ms)
{
	const struct lb_addr addr = {.in4 = {AF_INET, .sin_addr = {htonl(0x0a000000 + number)}}};

	return lb_sticky_hold(table, &addr, b, now_ms);
}

/* A short connection, which gets <b> if its client is new. Returns the identity that it gets. */
static uint64_t visit(uint32_t number, const struct lb_backend *b, uint64_t now_ms)
{
	struct lb_sticky_client *c = hold(number, b, now_ms);
	uint64_t identity = c ? c->backend : 0;

	lb_sticky_release(&c, now_ms);
	return identity;
}

static int set_up(void **state)
{
	rule = (struct lb_rule_config){.sticky = {true, TTL, 3, 32, 64}};
	assert_int_equal(lb_sticky_new(&table, LB_HASH_BY_ADDR), 0);
	lb_sticky_configure(table, &rule, 0);
	return 0;
}

static int tear_down(void **state)
{
	lb_sticky_free(&table);
	return 0;
}

static void a_client_expires_only_after_its_last_flow(void **state)
{
	struct lb_sticky_client *c = hold(1, &one, 0);

	assert_int_equal(visit(1, &two, 5 * TTL), 1);
	lb_sticky_release(&c, 6 * TTL);
	assert_int_equal(lb_sticky_count(table, 7 * TTL - 1).clients, 1);
	assert_int_equal(visit(1, &two, 7 * TTL), 2);
	rule.sticky.ttl_ms = 100 * TTL;
	lb_sticky_configure(table, &rule, 8 * TTL);
	assert_int_equal(lb_sticky_count(table, 8 * TTL).clients, 0);
}

static void a_full_table_never_drops_a_client_with_flows(void **state)
{
	assert_non_null(hold(1, &one, 0));
	visit(2, &one, 1);
	visit(3, &one, 2);
	visit(2, &one, 3);
	assert_non_null(hold(4, &two, 4));
	assert_int_equal(hold(2, &two, 5)->backend, 1);
	assert_null(hold(3, &two, 6));
	assert_int_equal(visit(1, &two, 7), 1);
	assert_int_equal(lb_sticky_count(table, 7).overflows, 2);
}

static void other_prefixes_empty_the_table_under_open_flows(void **state)
{
	struct lb_sticky_client *c = hold(0, &one, 0);

	rule.sticky.ipv4_prefix = 24;
	lb_sticky_configure(table, &rule, 0);
	lb_sticky_bind(c, &one);
	assert_int_equal(visit(255, &two, 0), 2);
	lb_sticky_release(&c, 0);
	assert_int_equal(visit(0, &one, 0), 2);
	assert_int_equal(visit(256, &one, 0), 1);
	assert_int_equal(lb_sticky_count(table, 0).clients, 2);
}

static void filters_select_by_backend_and_by_prefix(void **state)
{
	struct lb_prefix prefix;
	const struct lb_sticky_filter by_prefix = {.clients = &prefix};
	const struct lb_sticky_filter by_backend = {.backends = &two.identity, .backends_count = 1};

	visit(1, &one, 0);
	visit(2, &two, 0);
	visit(3, &one, 0);
	assert_int_equal(lb_prefix_parse("::/0", &prefix), 0);
	assert_int_equal(lb_sticky_list(table, &by_prefix, 0, NULL, 0), 0);
	assert_int_equal(lb_prefix_parse("10.0.0.2/31", &prefix), 0);
	assert_int_equal(lb_sticky_list(table, &by_prefix, 0, NULL, 0), 2);
	assert_int_equal(lb_sticky_clear(table, &by_backend, 0), 1);
	assert_false(lb_sticky_uses(table, two.identity, 0));
	assert_true(lb_sticky_uses(table, one.identity, 0));
	assert_false(lb_sticky_uses(table, one.identity, TTL));
}

static void a_smaller_table_restores_the_most_recent_clients_in_order(void **state)
{
	struct lb_sticky_record *saved;
	size_t count;

	rule.sticky.max_clients = 5000;
	lb_sticky_configure(table, &rule, 0);
	for (uint32_t i = 0; i < 5000; i++)
		visit(i, &one, i);
	assert_int_equal(lb_sticky_save(table, 5000, &saved, &count), 0);
	assert_int_equal(count, 5000);
	tear_down(state);
	set_up(state);
	assert_non_null(hold(4999, &two, 5000));
	assert_int_equal(lb_sticky_restore(table, saved, count, NULL, true), 0);
	free(saved);
	assert_int_equal(lb_sticky_count(table, 4997 + TTL - 1).clients, 3);
	assert_int_equal(lb_sticky_count(table, 4997 + TTL).clients, 2);
	assert_int_equal(visit(4998, &two, 4997 + TTL), 1);
	assert_int_equal(visit(4999, &two, 4997 + TTL), 1);
}

static void a_move_counts_only_when_the_new_backend_has_served(void **state)
{
	struct lb_sticky_client *c = hold(1, &one, 0);

	lb_sticky_connects(c);
	lb_sticky_connects(c);
	lb_sticky_failed(c, one.identity, false);
	assert_true(lb_sticky_move(c, one.identity, &two));
	lb_sticky_connects_end(c);
	assert_int_equal(c->backend, 2);
	lb_sticky_connects_end(c);
	assert_int_equal(c->backend, 1);
	/* One flow fails at the new backend, and another one is served there. */
	lb_sticky_bind(c, &two);
	lb_sticky_failed(c, two.identity, true);
	assert_int_equal(c->backend, 1);
	lb_sticky_served(c, &two, 0);
	assert_int_equal(c->backend, 2);
	/* A late answer of the old backend changes nothing. */
	lb_sticky_served(c, &one, 0);
	assert_int_equal(c->backend, 2);
}

static void a_client_does_not_return_to_a_backend_that_was_cleared(void **state)
{
	const struct lb_sticky_filter its = {.backends = &one.identity, .backends_count = 1};
	struct lb_sticky_client *c = hold(1, &one, 0);

	lb_sticky_bind(c, &two);
	assert_true(lb_sticky_uses(table, one.identity, 0));
	assert_int_equal(lb_sticky_clear(table, &its, 0), 1);
	assert_int_equal(c->backend, 2);
	lb_sticky_failed(c, two.identity, false);
	assert_int_equal(lb_sticky_count(table, 0).clients, 0);
}

static void a_move_that_has_not_failed_counts_when_the_last_flow_ends(void **state)
{
	struct lb_sticky_client *c = hold(1, &one, 0);

	lb_sticky_bind(c, &two);
	lb_sticky_release(&c, 0);
	assert_false(lb_sticky_uses(table, one.identity, 0));
	assert_int_equal(visit(1, &one, 0), 2);
}

static void note_reset(struct lb_sticky_mirror *m, const struct lb_sticky_config *config)
{
	told.resets++;
}

static void note_put(struct lb_sticky_mirror *m, const lb_mapped_ip key, const struct lb_backend *b,
		     uint64_t until_ms)
{
	told.puts++;
	told.until_ms = until_ms;
}

static void note_drop(struct lb_sticky_mirror *m, const lb_mapped_ip key)
{
	told.drops++;
}

static void the_mirror_never_outlasts_the_table(void **state)
{
	static struct lb_sticky_mirror mirror = {note_reset, note_put, note_drop};
	struct lb_sticky_client *c = hold(1, &one, 0);

	lb_sticky_set_mirror(table, &mirror);
	lb_sticky_served(c, &one, 7);
	assert_int_equal(told.until_ms, 7 + TTL - LB_STICKY_MARGIN_MS);
	lb_sticky_bind(c, &two);
	lb_sticky_served(c, &one, 8);
	lb_sticky_failed(c, one.identity, false);
	assert_true(told.puts == 1 && told.drops == 1);
	lb_sticky_served(c, &two, 9);
	assert_int_equal(lb_sticky_clear(table, &all, 9), 1);
	assert_true(told.puts == 2 && told.drops == 2);
	lb_sticky_configure(table, &rule, 9);
	assert_int_equal(told.resets, 1);
	rule.sticky.ttl_ms--;
	lb_sticky_configure(table, &rule, 9);
	assert_int_equal(told.resets, 2);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_client_expires_only_after_its_last_flow),
		TEST(a_full_table_never_drops_a_client_with_flows),
		TEST(other_prefixes_empty_the_table_under_open_flows),
		TEST(filters_select_by_backend_and_by_prefix),
		TEST(a_smaller_table_restores_the_most_recent_clients_in_order),
		TEST(a_move_counts_only_when_the_new_backend_has_served),
		TEST(a_client_does_not_return_to_a_backend_that_was_cleared),
		TEST(a_move_that_has_not_failed_counts_when_the_last_flow_ends),
		TEST(the_mirror_never_outlasts_the_table),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
