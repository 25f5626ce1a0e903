/* SPDX-License-Identifier: MIT */
/*
 * graft_tcx, graft_guard: how the program stays attached when others remove it or come before it.
 */
#include "graft.h"

/* --- tcx -------------------------------------------------------------------------------------- */

#define tcx_required()                                                         \
	do {                                                                   \
		sandbox_required();                                            \
		if (!has_tcx()) {                                              \
			print_message("this kernel has no tcx (Linux 6.6)\n"); \
			skip();                                                \
		}                                                              \
	} while (0)

static bool has_tcx(void)
{
	struct lb_tcx_programs programs;

	return !lb_tcx_programs(index_of("lo"), &programs);
}

/* Attaches a foreign tcx program, which stays as long as the returned descriptor is open. */
static int somebody_at(const char *ifname)
{
	const struct bpf_insn next[] = {
		{.code = BPF_ALU64 | BPF_MOV | BPF_K, .dst_reg = BPF_REG_0, .imm = -1},
		{.code = BPF_JMP | BPF_EXIT},
	};
	LB_AUTO_CLOSE int fd = bpf_prog_load(BPF_PROG_TYPE_SCHED_CLS, "somebody", "GPL", next,
					     LB_ARRAY_SIZE(next), NULL);
	int link = lb_tcx_attach(index_of(ifname), fd);

	assert_true(link >= 0);
	return link;
}

static void the_filter_of_an_earlier_version_gives_way_to_a_link(void **state)
{
	struct lb_graft_table *t;

	tcx_required();
	t = open_or_fail();
	t->attacher.no_tcx = true;
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	assert_int_equal(filters("lbx").linked, 0);
	lb_graft_table_close(t, true);
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	assert_int_equal(filters("lbx").ours, 1);
	assert_int_equal(filters("lbx").linked, 1);
	assert_int_equal(program_at(t, "lbx"), program_of(t->load.prog_fd));
	lb_graft_table_close(t, false);
	expect_nothing_left();
}

static void programs_that_were_there_before_are_heard_first(void **state)
{
	LB_AUTO_CLOSE int first = -1, last = -1;
	struct lb_tcx_programs p;
	struct lb_graft_table *t;

	tcx_required();
	first = somebody_at("lbx");
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	last = somebody_at("lbx");
	p = tcx_at("lbx");
	assert_int_equal(p.count, 3);
	assert_int_equal(lb_tcx_find(&p, program_of(t->load.prog_fd)), 1);
	lb_graft_table_close(t, true);
	/* The program of the next daemon takes the same place. */
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	p = tcx_at("lbx");
	assert_int_equal(lb_tcx_find(&p, program_of(t->load.prog_fd)), 1);
	lb_graft_table_close(t, false);
	assert_int_equal(tcx_at("lbx").count, 2);
	expect_nothing_left();
}

static void links_of_interfaces_that_went_without_a_daemon_are_forgotten(void **state)
{
	struct lb_graft_table *t;
	char pin[128];

	tcx_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	lb_graft_table_close(t, true);
	snprintf(pin, sizeof(pin), PINS "/links/%u-%u", LB_GRAFT_ABI, index_of("lbx"));
	assert_true(exists(pin));
	sandbox_run("ip link del lbx");
	t = open_or_fail();
	assert_false(exists(pin));
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	expect_attached(t, "lo");
	lb_graft_table_close(t, false);
	expect_nothing_left();
}

/* --- others take the program away ------------------------------------------------------------- */

/* Whether lb_graft_table_doubts() a graft whose packets leave by <ifname>. */
static bool is_doubted(const struct lb_graft_table *t, const char *ifname)
{
	struct lb_graft g = {};

	g.leg[0].ifindex = g.leg[1].ifindex = index_of(ifname);
	return lb_graft_table_doubts(t, &g);
}

static void a_filter_that_somebody_removes_is_back_at_once(void **state)
{
	static const char *const ways[] = {"tc filter del dev lbx ingress",
					   "tc qdisc del dev lbx clsact"};
	struct lb_graft_table *t;

	sandbox_required();
	t = open_or_fail();
	t->attacher.no_tcx = true;
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	follow(t);
	assert_false(is_doubted(t, "lbx"));
	for (size_t i = 0; i < LB_ARRAY_SIZE(ways); i++) {
		sandbox_run(ways[i]);
		assert_int_equal(filters("lbx").ours, 0);
		follow(t);
		assert_int_equal(filters("lbx").ours, 1);
		assert_int_equal(lb_graft_table_lost(t), i + 1);
		assert_true(is_doubted(t, "lbx"));
		assert_false(is_doubted(t, "lo"));
	}
	lb_graft_table_close(t, false);
}

static void a_link_that_somebody_detaches_is_back_within_a_second(void **state)
{
	LB_AUTO_CLOSE int link = -1;
	struct lb_graft_table *t;
	char pin[128];

	tcx_required();
	t = open_or_fail();
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	snprintf(pin, sizeof(pin), PINS "/links/%u-%u", LB_GRAFT_ABI, index_of("lbx"));
	link = bpf_obj_get(pin);
	assert_int_equal(bpf_link_detach(link), 0);
	assert_int_equal(filters("lbx").ours, 0);
	follow_tick(t); /* the kernel does not notify about changes of tcx */
	assert_int_equal(filters("lbx").ours, 1);
	assert_int_equal(lb_graft_table_lost(t), 1);
	assert_true(is_doubted(t, "lbx"));
	lb_graft_table_close(t, false);
	expect_nothing_left();
}

static void a_filter_that_comes_before_ours_raises_doubts(void **state)
{
	static const char add[] = "tc filter add dev lbx ingress protocol ip pref %u u32 "
				  "match u32 0 0 flowid 1:1";
	struct lb_graft_table *t;
	char command[128];

	sandbox_required();
	t = open_or_fail();
	t->attacher.no_tcx = true;
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	snprintf(command, sizeof(command), add, PRIORITY + 1);
	sandbox_run(command);
	follow(t);
	assert_false(is_doubted(t, "lbx"));
	snprintf(command, sizeof(command), add, 10u);
	sandbox_run(command);
	follow(t);
	assert_true(is_doubted(t, "lbx"));
	assert_int_equal(lb_graft_table_lost(t), 0);
	lb_graft_table_close(t, false);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		with_net(the_filter_of_an_earlier_version_gives_way_to_a_link),
		with_net(programs_that_were_there_before_are_heard_first),
		with_net(links_of_interfaces_that_went_without_a_daemon_are_forgotten),
		with_net(a_filter_that_somebody_removes_is_back_at_once),
		with_net(a_link_that_somebody_detaches_is_back_within_a_second),
		with_net(a_filter_that_comes_before_ours_raises_doubts),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
