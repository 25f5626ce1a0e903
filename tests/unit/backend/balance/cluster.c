/* SPDX-License-Identifier: MIT */
/* Three nodes share the connection limits of the same two backends. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "backend/balance/queue.h"
#include "backend/balance/select.h"

#define NODES    3u
#define BACKENDS 2u
#define LIMIT    6u
#define TAKEN    64

struct node {
	struct lb_limits *limits;
	struct lb_pool *pool;
	struct lb_pool_entry *entry;
	struct lb_backend *backends[BACKENDS]; /* references held by the test */
	struct lb_select *select;
	struct lb_wakeup_queue wakeups;
	struct lb_backend *taken[TAKEN];
	uint32_t taken_count;
};

static struct lb_rule_config rule = {.backend_connection_limit = LIMIT};
static struct node nodes[NODES];
static const char *host = "192.0.2.1";
static uint64_t now_us;

static uint64_t id_of(uint32_t i)
{
	return 100 + i;
}

static void nobody(struct lb_wakeup_queue *wakeups)
{
}

static void make(struct node *n, uint32_t i)
{
	const struct lb_backend_config config = {.addr = (char *)"b", .weight = 1};

	assert_int_equal(lb_pool_new(&n->pool), 0);
	assert_int_equal(lb_pool_new_entry(n->pool, &config, &n->entry), 0);
	for (uint32_t b = 0; b < BACKENDS; b++) {
		struct lb_addr addr;
		char text[32];

		/* Both backends have the same address and different ports. */
		snprintf(text, sizeof(text), "%s:%u", host, 80 + b);
		assert_int_equal(lb_addr_parse(text, &addr), 0);
		assert_int_equal(
			lb_pool_new_backend(n->entry, &rule, &addr, false, &n->backends[b]), 0);
	}
	assert_int_equal(lb_select_new(&n->select, n->pool, LB_BALANCE_WEIGHTED_ROUND_ROBIN), 0);
	assert_int_equal(
		lb_select_change(n->select, n->backends, BACKENDS, LB_BALANCE_WEIGHTED_ROUND_ROBIN),
		0);
	lb_wakeup_queue_init(&n->wakeups, nobody);
}

/* Node <i> joins the others, and knows nothing of earlier loans. */
static void join(uint32_t i)
{
	static uint32_t sessions;
	const struct lb_limits_params p = {.self = id_of(i),
					   .session = ++sessions,
					   .nodes_min = NODES,
					   .nodes_max = 8,
					   .section_max = 1000};

	assert_int_equal(lb_limits_new(&nodes[i].limits, &p, now_us), 0);
	for (uint32_t j = 0; j < NODES; j++)
		if (j != i)
			assert_int_equal(lb_limits_join(nodes[i].limits, id_of(j), now_us), 0);
	lb_select_share(nodes[i].select, nodes[i].limits, "r");
}

static void begin(void)
{
	memset(nodes, 0, sizeof(nodes));
	now_us = 1000000;
	for (uint32_t i = 0; i < NODES; i++) {
		make(&nodes[i], i);
		join(i);
	}
}

static bool take(struct node *n)
{
	const struct lb_select_ask ask = {};
	struct lb_backend *b = lb_select_take(n->select, &ask, NULL);

	if (!b)
		return false;
	assert_true(n->taken_count < TAKEN);
	n->taken[n->taken_count++] = b;
	return true;
}

static void release(struct node *n, uint32_t count)
{
	for (; count; count--)
		lb_select_release(n->select, n->taken[--n->taken_count]);
}

static void finish(void)
{
	for (uint32_t i = 0; i < NODES; i++) {
		struct node *n = &nodes[i];

		release(n, n->taken_count);
		lb_select_share(n->select, NULL, NULL);
		assert_int_equal(
			lb_select_change(n->select, NULL, 0, LB_BALANCE_WEIGHTED_ROUND_ROBIN), 0);
		for (uint32_t b = 0; b < BACKENDS; b++)
			lb_pool_put(&n->backends[b]);
		lb_pool_remove_entry(n->entry);
		lb_select_free(&n->select);
		lb_pool_free(&n->pool);
		lb_wakeup_queue_fini(&n->wakeups);
		lb_limits_free(&n->limits);
	}
}

static void say(void *arg, uint64_t id, const uint8_t *bytes, size_t len)
{
	uint32_t from = (uint32_t)((struct node *)arg - nodes);

	lb_limits_receive(nodes[id - 100].limits, id_of(from), bytes, len, now_us);
}

static void go(uint32_t ticks)
{
	for (uint32_t t = 0; t < ticks; t++) {
		now_us += LB_SHARE_TICK_MS * 1000ull;
		for (uint32_t i = 0; i < NODES; i++)
			lb_limits_tick(nodes[i].limits, now_us, say, &nodes[i]);
	}
}

/* Checks that each backend has at most <limit> connections from all nodes together. */
static void assert_within(uint32_t limit)
{
	for (uint32_t b = 0; b < BACKENDS; b++) {
		uint64_t n = 0;

		for (uint32_t i = 0; i < NODES; i++)
			n += nodes[i].backends[b]->active;
		assert_true(n <= limit);
	}
}

static uint32_t take_all(struct node *n, uint32_t ticks)
{
	for (uint32_t t = 0; t < ticks; t++) {
		while (take(n))
			;
		assert_within(LIMIT);
		go(1);
	}
	return n->taken_count;
}

static void one_node_gets_all_that_the_others_do_not_need(void **state)
{
	begin();
	/* Node 1 gets its own quota at once. */
	while (take(&nodes[1]))
		;
	assert_int_equal(nodes[1].taken_count, BACKENDS * LIMIT / NODES);
	/* Node 1 gets the rest after the other nodes have leased it their quota. */
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	assert_int_equal(take_all(&nodes[0], 10), 0);
	release(&nodes[1], 5);
	assert_int_equal(take_all(&nodes[0], 10), 5);
	finish();
}

/*
 * The backends have link-local addresses. Such an address is complete only with an interface of the
 * node.
 */
static void backends_on_the_link_are_counted(void **state)
{
	host = "[fe80::1%1]";
	begin();
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	assert_int_equal(take_all(&nodes[0], 10), 0);
	finish();
	host = "192.0.2.1";
}

static void who_waits_is_served_when_another_node_lets_go(void **state)
{
	struct lb_waiter w = {};

	begin();
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	w.wakeups = &nodes[0].wakeups;
	assert_int_equal(lb_select_wait(nodes[0].select, &w, 4), 0);
	go(10);
	assert_null(lb_wakeup_queue_next(&nodes[0].wakeups));
	release(&nodes[1], 1);
	go(5);
	assert_ptr_equal(lb_wakeup_queue_next(&nodes[0].wakeups), &w);
	nodes[0].taken[nodes[0].taken_count++] = lb_select_dequeue(nodes[0].select, &w);
	assert_non_null(nodes[0].taken[0]);
	assert_within(LIMIT);
	finish();
}

static void who_has_left_has_its_connections(void **state)
{
	begin();
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	assert_int_equal(lb_select_change(nodes[1].select, &nodes[1].backends[1], 1,
					  LB_BALANCE_WEIGHTED_ROUND_ROBIN),
			 0);
	assert_int_equal(take_all(&nodes[0], 40), 0);
	release(&nodes[1], 2 * LIMIT);
	assert_int_equal(take_all(&nodes[0], 40), BACKENDS * LIMIT);
	finish();
}

static void a_limit_that_changes_is_one_for_all(void **state)
{
	begin();
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	rule.backend_connection_limit = 9;
	for (uint32_t i = 0; i < NODES; i++)
		lb_pool_settle(nodes[i].entry, &rule,
			       &(struct lb_backend_config){.addr = (char *)"b", .weight = 1});
	for (uint32_t t = 0; t < 10; t++) {
		while (take(&nodes[2]))
			;
		assert_within(9);
		go(1);
	}
	assert_int_equal(nodes[2].taken_count, BACKENDS * 3);
	rule.backend_connection_limit = LIMIT;
	finish();
}

/* Checks what the kernel may take from each backend. */
static void assert_entries(const struct lb_nat_backend *entries, uint32_t limit, bool out)
{
	for (uint32_t b = 0; b < BACKENDS; b++) {
		assert_int_equal(entries[b].limit, limit);
		assert_int_equal(entries[b].out != 0, out);
	}
}

static void the_kernel_has_the_share_of_its_node(void **state)
{
	struct lb_nat_backend entries[BACKENDS] = {};

	begin();
	for (uint32_t b = 0; b < BACKENDS; b++)
		lb_select_set_nat(nodes[0].select, nodes[0].backends[b], &entries[b]);
	assert_entries(entries, LIMIT / NODES, false);
	/* Other nodes lease their quota to a node whose connections began in the kernel. */
	entries[0].flows = entries[1].flows = LIMIT / NODES;
	go(10);
	assert_true(entries[0].limit > LIMIT / NODES);
	entries[0].flows = entries[1].flows = 0;
	/* Without any quota left, the kernel gets no connection: a limit of 0 would mean none. */
	assert_int_equal(take_all(&nodes[1], 40), BACKENDS * LIMIT);
	assert_entries(entries, 1, true);
	release(&nodes[1], BACKENDS * LIMIT);
	lb_select_share(nodes[0].select, NULL, NULL);
	assert_entries(entries, LIMIT, false);
	finish();
}

static void alone_it_is_this_node_s(void **state)
{
	begin();
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	lb_select_share(nodes[0].select, NULL, NULL);
	while (take(&nodes[0]))
		;
	assert_int_equal(nodes[0].taken_count, BACKENDS * LIMIT);
	finish();
}

static void a_node_that_shares_later_spends_no_quota_that_it_has_lent(void **state)
{
	begin();
	lb_select_share(nodes[0].select, NULL, NULL);
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	lb_select_share(nodes[0].select, nodes[0].limits, "r");
	lb_limits_apply(nodes[0].limits, now_us);
	assert_false(take(&nodes[0]));
	finish();
}

/* Node 0 has its tick before node 1, so no tick of its own follows the message of node 1. */
static void a_restarted_node_spends_no_quota_once_it_hears_who_keeps_it(void **state)
{
	struct lb_nat_backend entries[BACKENDS] = {};

	begin();
	for (uint32_t b = 0; b < BACKENDS; b++)
		lb_select_set_nat(nodes[0].select, nodes[0].backends[b], &entries[b]);
	assert_int_equal(take_all(&nodes[1], 10), BACKENDS * LIMIT);
	lb_select_share(nodes[0].select, NULL, NULL);
	lb_limits_free(&nodes[0].limits);
	join(0);
	assert_entries(entries, LIMIT / NODES, false);
	go(1);
	assert_entries(entries, 1, true);
	assert_false(take(&nodes[0]));
	finish();
}

static void without_a_limit_nothing_is_shared(void **state)
{
	struct lb_limits_report r;

	rule.backend_connection_limit = 0;
	begin();
	for (uint32_t i = 0; i < TAKEN; i++)
		assert_true(take(&nodes[0]));
	go(10);
	lb_limits_look(nodes[0].limits, now_us, &r, NULL, NULL);
	assert_int_equal(r.keys, 0);
	assert_int_equal(r.counts.sent, 0);
	rule.backend_connection_limit = LIMIT;
	finish();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(one_node_gets_all_that_the_others_do_not_need),
		cmocka_unit_test(backends_on_the_link_are_counted),
		cmocka_unit_test(who_waits_is_served_when_another_node_lets_go),
		cmocka_unit_test(who_has_left_has_its_connections),
		cmocka_unit_test(a_limit_that_changes_is_one_for_all),
		cmocka_unit_test(the_kernel_has_the_share_of_its_node),
		cmocka_unit_test(alone_it_is_this_node_s),
		cmocka_unit_test(a_node_that_shares_later_spends_no_quota_that_it_has_lent),
		cmocka_unit_test(a_restarted_node_spends_no_quota_once_it_hears_who_keeps_it),
		cmocka_unit_test(without_a_limit_nothing_is_shared),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
