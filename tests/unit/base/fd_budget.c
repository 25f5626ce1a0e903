/* SPDX-License-Identifier: MIT */
#include "base/fd_budget.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static const struct lb_fd_needs needs = {
	.listeners = 4, .checks = 10, .workers = 2, .several_rules = true};

/* Accepts clients of one rule for as long as the budget allows. Returns their number. */
static uint64_t accept_all(struct lb_fd_budget *b)
{
	uint64_t count = 0;

	for (; lb_fd_budget_allows_client(b, count); count++)
		b->sessions++;
	return count;
}

static void flows_leave_descriptors_free_under_any_limit(void **state)
{
	for (uint64_t limit = 200; limit < 3000; limit += 7) {
		struct lb_fd_budget b = {0};

		lb_fd_budget_set(&b, limit, 140, &needs);
		while (lb_fd_budget_allows_pipe(&b))
			b.pipes++;
		assert_true(accept_all(&b) > 0);
		while (lb_fd_budget_arrive(&b))
			b.sessions++;
		assert_in_range(140 + needs.checks + 2 * (b.sessions + b.pipes), 0, limit - 12);
	}
}

static void a_crowded_rule_leaves_sessions_for_others(void **state)
{
	struct lb_fd_budget b = {0};

	lb_fd_budget_set(&b, 1024, 140, &needs);
	assert_true(accept_all(&b) > 300);
	assert_true(accept_all(&b) > 0);
	assert_true(accept_all(&b) > 0);
}

static void a_reload_counts_new_descriptors_but_not_those_of_flows(void **state)
{
	struct lb_fd_budget b = {0};
	uint64_t max;

	lb_fd_budget_set(&b, 1024, 140, &needs);
	max = b.max;
	b.sessions = 100;
	lb_fd_budget_set(&b, 1024, 140 + 100, &needs); /* they wait for a backend */
	assert_int_equal(b.max, max);
	lb_fd_budget_set(&b, 1024, 140 + 200 + 20, &needs);
	assert_int_equal(b.max, max - 10);
}

static void flows_of_the_previous_daemon_come_before_new_clients(void **state)
{
	struct lb_fd_budget b = {0};

	lb_fd_budget_set(&b, 1024, 140, &needs);
	b.coming = b.max;
	for (; b.coming; b.sessions++) {
		assert_int_equal(accept_all(&b), 0);
		assert_true(lb_fd_budget_arrive(&b));
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(flows_leave_descriptors_free_under_any_limit),
		cmocka_unit_test(a_crowded_rule_leaves_sessions_for_others),
		cmocka_unit_test(a_reload_counts_new_descriptors_but_not_those_of_flows),
		cmocka_unit_test(flows_of_the_previous_daemon_come_before_new_clients),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
