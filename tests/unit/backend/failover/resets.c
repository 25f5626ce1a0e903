/* SPDX-License-Identifier: MIT */
/* Resets of a backend whose last handshake on the path nat completes during the visit. */
#include "backend/failover/resets.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static struct lb_nat_backend program;
static struct lb_backend b = {.nat = &program};
static unsigned int in_table, completing, visits;

/* Stands in for flow/visit.c. Completed handshakes move into the table behind the cursor. */
size_t lb_flows_visit(const struct lb_flow_stores *stores, struct lb_flow_visitor visitor)
{
	size_t cut = in_table;

	visits++;
	in_table = completing;
	b.nat_given += completing;
	program.flows = program.half = completing = 0;
	return cut;
}

static void cut_with_handshakes(uint32_t complete)
{
	struct lb_resets *resets;

	program = (struct lb_nat_backend){.out = 1, .flows = 5, .half = 5};
	completing = complete;
	in_table = 10;
	visits = 0;
	assert_int_equal(lb_resets_new(&resets, NULL, NULL), 0);
	lb_resets_cut(resets, &b, true, LB_REASON_BACKEND_DOWN);
	lb_resets_free(&resets);
}

static void a_flow_that_enters_the_table_behind_the_visit_is_cut(void **state)
{
	cut_with_handshakes(1);
	assert_int_equal(in_table, 0);
}

static void handshakes_that_fail_cause_no_further_visit(void **state)
{
	cut_with_handshakes(0);
	assert_int_equal(visits, 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_flow_that_enters_the_table_behind_the_visit_is_cut),
		cmocka_unit_test(handshakes_that_fail_cause_no_further_visit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
