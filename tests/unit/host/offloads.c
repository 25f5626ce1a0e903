/* SPDX-License-Identifier: MIT */
/* offloads: which interfaces join segments, and for how long. */
#include "host/offloads.h"

#include "network.h"

static struct lb_joined shared;

static struct lb_offloads *open_after(const char *command)
{
	struct lb_offloads *o;

	sandbox_required();
	begin();
	sandbox_run(command);
	assert_int_equal(lb_offloads_open(&o, &shared), 0);
	return o;
}

static bool joins(struct lb_offloads *o, const char *name)
{
	return lb_offloads_join(o, if_nametoindex(name));
}

static void report_frame(const char *name)
{
	shared.seen[if_nametoindex(name) % LB_JOINED_SLOTS] = if_nametoindex(name);
}

static void a_feature_counts_for_all_interfaces_above(void **state)
{
	LB_AUTO(lb_offloads_close) struct lb_offloads *o = NULL;

	o = open_after("ip link add sw type bridge; ip link add top link sw type macvlan;"
		       "ip link set wa master sw; ip link set wb master sw;"
		       "ethtool -K wa rx-gro-list on");
	assert_true(joins(o, "wa") && joins(o, "sw") && joins(o, "top"));
	assert_false(joins(o, "wb") || joins(o, "wa-peer") || joins(o, "lo"));
	sandbox_run("ip link set wa nomaster");
	assert_true(lb_offloads_follow(o, true, 1));
	assert_false(joins(o, "sw") || joins(o, "top"));
}

static void a_joined_frame_counts_for_some_time(void **state)
{
	LB_AUTO(lb_offloads_close) struct lb_offloads *o = open_after("true");

	report_frame("wa");
	assert_true(lb_offloads_follow(o, false, 1));
	assert_false(lb_offloads_follow(o, true, LB_OFFLOADS_SEEN_MS));
	assert_true(joins(o, "wa") && !joins(o, "wb"));
	assert_true(lb_offloads_follow(o, false, LB_OFFLOADS_SEEN_MS + 1));
	assert_false(joins(o, "wa"));
}

static void the_last_frames_of_a_feature_do_not_outlast_it(void **state)
{
	LB_AUTO(lb_offloads_close) struct lb_offloads *o = NULL;

	o = open_after("ethtool -K wa rx-gro-list on");
	sandbox_run("ethtool -K wa rx-gro-list off");
	for (uint64_t now_ms = 60000; now_ms <= 61000; now_ms += 1000) {
		report_frame("wa");
		(void)lb_offloads_follow(o, true, now_ms);
		assert_false(joins(o, "wa"));
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_feature_counts_for_all_interfaces_above),
		cmocka_unit_test(a_joined_frame_counts_for_some_time),
		cmocka_unit_test(the_last_frames_of_a_feature_do_not_outlast_it),
	};

	return cmocka_run_group_tests(tests, sandbox_try_network, NULL);
}
