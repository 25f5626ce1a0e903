/* SPDX-License-Identifier: MIT */
/* The counters of XDP never fall, and have a bounded number of labels. */
#include "xdp/counts.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

static void each_direction_has_a_row_from_its_first_packet(void **state)
{
	struct lb_xdp_counts c = {};

	lb_xdp_counts_add_packets(&c, "a", "a", 0);
	lb_xdp_counts_add_packets(&c, "a", "b", 3);
	lb_xdp_counts_add_packets(&c, "b", "a", 4);
	lb_xdp_counts_add_packets(&c, "a", "b", 5);
	assert_int_equal(c.pairs_count, 2);
	assert_int_equal(lb_xdp_counts_packets(&c, "a", "b"), 8);
	assert_int_equal(lb_xdp_counts_packets(&c, "b", "a"), 4);
	assert_int_equal(lb_xdp_counts_packets(&c, "a", "a"), 0);
}

static void pairs_beyond_the_limit_count_together(void **state)
{
	struct lb_xdp_counts c = {};

	for (unsigned int i = 0; i < LB_XDP_COUNTS_PAIRS_MAX + 10; i++) {
		char name[IF_NAMESIZE];

		snprintf(name, sizeof(name), "veth%u", i);
		lb_xdp_counts_add_packets(&c, "eth0", name, 1);
	}
	lb_xdp_counts_add_packets(&c, "eth0", "veth0", 1);
	assert_int_equal(c.pairs_count, LB_XDP_COUNTS_PAIRS_MAX + 1);
	assert_int_equal(lb_xdp_counts_packets(&c, LB_XDP_COUNTS_OTHER, LB_XDP_COUNTS_OTHER), 10);
	assert_int_equal(lb_xdp_counts_packets(&c, "eth0", "veth0"), 2);
}

static void only_the_growth_of_another_daemon_is_added(void **state)
{
	struct lb_xdp_counts c = {.fallbacks = 1}, was = {.passed = {5}, .fallbacks = 2};
	struct lb_xdp_counts is = {.passed = {7}, .fallbacks = 1};

	lb_xdp_counts_add_packets(&c, "a", "b", 100);
	lb_xdp_counts_add_packets(&was, "a", "b", 10);
	lb_xdp_counts_add_packets(&is, "b", "a", 4);
	lb_xdp_counts_add_packets(&is, "a", "b", 13);
	lb_xdp_counts_add_growth(&c, &was, &is);
	assert_int_equal(lb_xdp_counts_packets(&c, "a", "b"), 103);
	assert_int_equal(lb_xdp_counts_packets(&c, "b", "a"), 4);
	assert_int_equal(c.passed[0], 2);
	assert_int_equal(c.fallbacks, 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_direction_has_a_row_from_its_first_packet),
		cmocka_unit_test(pairs_beyond_the_limit_count_together),
		cmocka_unit_test(only_the_growth_of_another_daemon_is_added),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
