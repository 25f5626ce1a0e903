/* SPDX-License-Identifier: MIT */
/* The next daemon gets the counters of XDP and its switch, and ignores what it cannot read. */
#include "service/parts/part.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "xdp/xdp.h"

static void restore(struct lb_xdp *x, json_t *j, bool counters)
{
	json_auto_t *root = json_pack("{s:O*}", "xdp", j);
	const struct lb_parcel p = {counters ? LB_AT_DRAIN : LB_AT_COMMIT, root};

	assert_int_equal(lb_part_xdp.restore(&(struct lb_service){.xdp = x}, &p), 0);
}

static json_t *save(struct lb_xdp *x)
{
	json_auto_t *root = json_object();
	const struct lb_parcel p = {LB_AT_COMMIT, root};

	assert_int_equal(lb_part_xdp.save(&(struct lb_service){.xdp = x}, &p), 0);
	return json_incref(json_object_get(root, "xdp"));
}

static void tell(struct lb_xdp *x, const char *text, bool counters)
{
	json_t *j = json_loads(text, JSON_DECODE_ANY, NULL);

	assert_non_null(j);
	restore(x, j, counters);
	json_decref(j);
}

static void the_state_passes_through_two_daemons_and_counts_once(void **state)
{
	LB_AUTO(lb_xdp_free) struct lb_xdp *second = NULL, *third = NULL;
	LB_AUTO(lb_xdp_report_free) struct lb_xdp_report *r = NULL;
	json_t *j;

	assert_int_equal(lb_xdp_new(&second), 0);
	assert_int_equal(lb_xdp_new(&third), 0);
	tell(second, "{\"off\":true,\"counts\":{\"sent\":[[\"a\",\"b\",5]]}}", false);
	tell(second,
	     "{\"counts\":{\"sent\":[[\"a\",\"b\",7]],\"fallbacks\":1,"
	     "\"passed\":{\"hop\":3,\"of_a_later_version\":9}}}",
	     true);
	j = save(second);
	restore(third, j, false);
	restore(third, j, true);
	json_decref(j);
	assert_int_equal(lb_xdp_report(third, &r), 0);
	assert_true(r->switched_off);
	assert_int_equal(lb_xdp_counts_packets(&r->counts, "a", "b"), 7);
	assert_int_equal(r->counts.passed[LB_XDP_PASS_HOP], 3);
	assert_int_equal(r->counts.fallbacks, 1);
}

static void a_missing_or_wrong_state_changes_nothing(void **state)
{
	LB_AUTO(lb_xdp_free) struct lb_xdp *x = NULL;
	LB_AUTO(lb_xdp_report_free) struct lb_xdp_report *r = NULL;

	assert_int_equal(lb_xdp_new(&x), 0);
	restore(x, NULL, false);
	tell(x, "[1]", false);
	tell(x,
	     "{\"off\":1,\"open\":[1,[2],[\"a\",\"b\"]],"
	     "\"counts\":{\"sent\":[1,[\"a\",\"b\",-5]],\"passed\":[],\"fallbacks\":\"1\"}}",
	     false);
	assert_int_equal(lb_xdp_report(x, &r), 0);
	assert_false(r->switched_off);
	assert_int_equal(r->counts.pairs_count + r->counts.fallbacks, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_state_passes_through_two_daemons_and_counts_once),
		cmocka_unit_test(a_missing_or_wrong_state_changes_nothing),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
