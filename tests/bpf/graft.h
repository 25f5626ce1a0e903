/* SPDX-License-Identifier: MIT */
/*
 * What the tests of the graft tables share: they open and close tables as a daemon does, and look
 * at its pins and filters.
 */
#ifndef TESTS_BPF_GRAFT_H
#define TESTS_BPF_GRAFT_H

#include "kernel/graft/table.h"

#include <stdlib.h>
#include <sys/stat.h>

#include <arpa/inet.h>
#include <bpf/bpf.h>
#include <bpf/libbpf.h>
#include <libmnl/libmnl.h>

#include "kernel/graft/handle.h"
#include "kernel/graft/home.h"
#include "kernel/sockmap/tables.h"
#include "kernel/tcx.h"
#include "sandbox.h"

#define INSTANCE "test"
#define NAME     "layer4-lb-" INSTANCE
#define PINS     LB_PIN_ROOT "/" NAME
#define PAIRS    8u
#define MINUTE   60000u
#define PRIORITY 0xf000u /* that of all released versions */
/* The version of the tables of another daemon: not LB_GRAFT_ABI. */
#define OTHER_ABI 77u

static struct lb_host_watch host_watch;
static const struct lb_graft_table_opts opts = {
	.instance = INSTANCE, .entries = PAIRS, .create = true, .watch = &host_watch};

static inline struct lb_graft_table *open_as(const struct lb_graft_table_opts *o,
					     struct lb_graft_table_report *report)
{
	struct lb_graft_table *t = NULL;

	if (lb_graft_table_open(&t, o, report))
		fail_msg("%s: %s", lb_why_word(report->why), report->detail);
	assert_int_equal(report->why, LB_WHY_NONE);
	/* The file system for pins exists as long as the test, so the pins need not vanish with the
	 * daemon. */
	t->pin.vanish = false;
	return t;
}

static inline struct lb_graft_table *open_or_fail(void)
{
	struct lb_graft_table_report report;

	return open_as(&opts, &report);
}

static inline void expect_refused(const struct lb_graft_table_opts *o, int err, enum lb_why why,
				  const char *word)
{
	struct lb_graft_table *t = (struct lb_graft_table *)&opts;
	int fds = sandbox_count_fds(), mappings = sandbox_count_mappings();
	struct lb_graft_table_report report;

	assert_int_equal(lb_graft_table_open(&t, o, &report), err);
	assert_ptr_equal(t, &opts);
	assert_int_equal(report.why, why);
	if (!strstr(report.detail, word))
		fail_msg("\"%s\" does not say \"%s\"", report.detail, word);
	assert_int_equal(sandbox_count_fds(), fds);
	assert_int_equal(sandbox_count_mappings(), mappings);
}

static inline bool exists(const char *path)
{
	struct stat st;

	return !lstat(path, &st);
}

static inline uint32_t index_of(const char *ifname)
{
	return if_nametoindex(ifname);
}

/* The programs at the TC ingress of an interface: TC filters and tcx programs. */
struct tally {
	unsigned int ours, others;
	uint32_t handle;     /* handle of our TC filter */
	unsigned int linked; /* how many of <ours> are tcx programs */
};

static inline void on_filter(void *arg, const struct lb_netlink_filter *f)
{
	struct tally *n = arg;

	if (!strcmp(f->program, LB_GRAFT_PROGRAM) && f->priority == PRIORITY) {
		n->ours++;
		n->handle = f->handle;
	} else {
		n->others++;
	}
}

static inline uint32_t program_of(int fd)
{
	struct bpf_prog_info info = {};
	__u32 len = sizeof(info);

	assert_int_equal(bpf_obj_get_info_by_fd(fd, &info, &len), 0);
	return info.id;
}

/* The tcx programs at <ifname>. There are none if the kernel has no tcx. */
static inline struct lb_tcx_programs tcx_at(const char *ifname)
{
	struct lb_tcx_programs programs = {};

	lb_tcx_programs(index_of(ifname), &programs);
	return programs;
}

static inline bool is_graft_program(uint32_t id)
{
	LB_AUTO_CLOSE int fd = bpf_prog_get_fd_by_id(id);
	struct bpf_prog_info info = {};
	__u32 len = sizeof(info);

	return !bpf_obj_get_info_by_fd(fd, &info, &len) && !strcmp(info.name, LB_GRAFT_PROGRAM);
}

static inline struct tally filters(const char *ifname)
{
	struct lb_tcx_programs programs = tcx_at(ifname);
	struct tally n = {};

	assert_int_equal(lb_netlink_filters(index_of(ifname), LB_NETLINK_INGRESS, 0, on_filter, &n),
			 0);
	for (size_t i = 0; i < programs.count; i++)
		n.linked += is_graft_program(programs.id[i]);
	n.ours += n.linked;
	n.others += (unsigned int)programs.count - n.linked;
	return n;
}

/* Counts all programs: without CAP_SYS_ADMIN a process cannot tell which ones are ours. */
static inline unsigned int programs_at_lo(void)
{
	return filters("lo").ours + filters("lo").others;
}

/* The id of the graft program at <ifname>: this daemon's, or else that of an earlier daemon. */
static inline uint32_t program_at(const struct lb_graft_table *t, const char *ifname)
{
	struct lb_tcx_programs programs = tcx_at(ifname);

	LIBBPF_OPTS(bpf_tc_hook, hook, .ifindex = (int)index_of(ifname),
		    .attach_point = BPF_TC_INGRESS);
	LIBBPF_OPTS(bpf_tc_opts, o, .handle = t->attacher.handle, .priority = PRIORITY);

	if (lb_tcx_find(&programs, program_of(t->load.prog_fd)) >= 0)
		return program_of(t->load.prog_fd);
	for (size_t i = 0; i < programs.count; i++)
		if (is_graft_program(programs.id[i]))
			return programs.id[i];
	assert_int_equal(bpf_tc_query(&hook, &o), 0);
	return o.prog_id;
}

static inline uint32_t pinned_program(void)
{
	LB_AUTO_CLOSE int fd = bpf_obj_get(PINS "/tc_graft");

	assert_true(fd >= 0);
	return program_of(fd);
}

static inline struct lb_tuple tuple4(const char *saddr, const char *daddr, uint16_t sport,
				     uint16_t dport)
{
	struct lb_tuple t = {.sport = htons(sport), .dport = htons(dport)};

	assert_int_equal(inet_pton(AF_INET, saddr, t.saddr), 1);
	assert_int_equal(inet_pton(AF_INET, daddr, t.daddr), 1);
	return t;
}

static inline struct lb_tuple tuple6(const char *saddr, const char *daddr, uint16_t sport,
				     uint16_t dport)
{
	struct lb_tuple t = {.ipv6 = true, .sport = htons(sport), .dport = htons(dport)};

	assert_int_equal(inet_pton(AF_INET6, saddr, t.saddr), 1);
	assert_int_equal(inet_pton(AF_INET6, daddr, t.daddr), 1);
	return t;
}

/* The addresses of a graft that must survive the end of its daemon. */
static inline struct lb_tuple kept_tuple(void)
{
	return tuple6("2001:db8::5", "2001:db8::6", 4000, 443);
}

/*
 * Makes a graft and leaves it in the tables, for a child process that then ends. <no_tcx>: attaches
 * the program as a TC filter, as on a kernel without tcx and as earlier versions of the daemon did.
 */
static inline bool die_with_a_graft_at(bool no_tcx)
{
	struct lb_tuple tuple = kept_tuple();
	struct lb_graft_table_report report;
	struct lb_graft_table *t = NULL;

	if (lb_graft_table_open(&t, &opts, &report))
		return false;
	t->attacher.no_tcx = no_tcx;
	t->pin.vanish = false;
	if (lb_graft_table_attach(t, NULL, 0))
		return false;
	lb_graft_table_entry(t, 3)->stage = LB_GRAFT_FULL;
	lb_graft_table_entry(t, 3)->leg[1].bytes = 12345;
	return !lb_graft_table_add(t, &tuple, 7);
}

static inline bool die_with_a_graft(void)
{
	return die_with_a_graft_at(false);
}

static inline struct lb_changes follow_once(struct lb_graft_table *t)
{
	lb_host_watch_read(&host_watch);
	return lb_graft_table_follow(t);
}

/* Handles notifications until none come for 100 ms. Returns their subjects. */
static inline unsigned int follow(struct lb_graft_table *t)
{
	unsigned int subjects = 0;

	while (sandbox_readable(host_watch.fd, 100))
		subjects |= follow_once(t).subjects;
	return subjects;
}

/* Handles the next LB_CHANGE_TICK, which comes each second, and the notifications until then. */
static inline void follow_tick(struct lb_graft_table *t)
{
	assert_true(sandbox_readable(host_watch.timer_fd, 2000));
	assert_true(sandbox_readable(host_watch.fd, 2000));
	follow_once(t);
}

static inline void expect_attached(struct lb_graft_table *t, const char *list)
{
	char buf[256];

	assert_string_equal(lb_graft_table_attached(t, buf, sizeof(buf)), list);
}

/* Makes the pinned tables look like those of version <abi>. */
static inline void pretend_abi(uint32_t abi)
{
	LB_AUTO_CLOSE int fd = bpf_obj_get(PINS "/lb_graft_meta");
	struct lb_graft_meta meta;
	__u32 zero = 0;

	assert_int_equal(bpf_map_lookup_elem(fd, &zero, &meta), 0);
	meta.abi = abi;
	assert_int_equal(bpf_map_update_elem(fd, &zero, &meta, 0), 0);
}

static inline void attach_foreign_filter(const char *ifname, uint32_t abi)
{
	LB_AUTO_CLOSE int fd = bpf_obj_get(PINS "/tc_graft");
	LIBBPF_OPTS(bpf_tc_hook, hook, .ifindex = (int)index_of(ifname),
		    .attach_point = BPF_TC_INGRESS);
	LIBBPF_OPTS(bpf_tc_opts, o, .prog_fd = fd, .priority = PRIORITY,
		    .handle = lb_links_handle(NAME, abi));

	lb_netlink_clsact(index_of(ifname));
	assert_int_equal(bpf_tc_attach(&hook, &o), 0);
}

/* Leaves tables and a filter as if a daemon of another version had ended here. */
static inline void leave_foreign_tables(void)
{
	lb_graft_table_close(open_or_fail(), true);
	pretend_abi(OTHER_ABI);
	attach_foreign_filter("lo", OTHER_ABI);
}

/* Attaches a foreign TC filter that has the same priority as ours. */
static inline void attach_somebody(const char *ifname)
{
	const struct bpf_insn unspec[] = {
		{.code = BPF_ALU64 | BPF_MOV | BPF_K, .dst_reg = BPF_REG_0, .imm = -1},
		{.code = BPF_JMP | BPF_EXIT},
	};
	LB_AUTO_CLOSE int fd = bpf_prog_load(BPF_PROG_TYPE_SCHED_CLS, "somebody", "GPL", unspec,
					     LB_ARRAY_SIZE(unspec), NULL);
	LIBBPF_OPTS(bpf_tc_hook, hook, .ifindex = (int)index_of(ifname),
		    .attach_point = BPF_TC_INGRESS);
	LIBBPF_OPTS(bpf_tc_opts, o, .prog_fd = fd, .priority = PRIORITY);

	lb_netlink_clsact(index_of(ifname));
	assert_int_equal(bpf_tc_attach(&hook, &o), 0);
}

static inline void move_pins(const char *from, const char *to)
{
	char old[256], new[256];

	for (unsigned int i = 0; i <= LB_GRAFT_MAP_MAX_; i++) {
		const char *name = i < LB_GRAFT_MAP_MAX_ ? lb_graft_map_name(i) : LB_GRAFT_PROGRAM;

		snprintf(old, sizeof(old), "%s/%s", from, name);
		snprintf(new, sizeof(new), "%s/%s", to, name);
		assert_int_equal(rename(old, new), 0);
	}
	snprintf(old, sizeof(old), "%s/" LB_GRAFT_HOME, from);
	snprintf(new, sizeof(new), "%s/" LB_GRAFT_HOME, to);
	assert_int_equal(rename(old, new), 0);
}

/* Checks that no pins and none of our filters are left. Every test starts and ends that way. */
static inline void expect_nothing_left(void)
{
	assert_false(exists(PINS));
	assert_int_equal(filters("lo").ours, 0);
}

static inline int with_veth(void **state)
{
	if (!sandbox_missing[0])
		sandbox_run("ip link add lbx type veth peer name lby && "
			    "ip addr add 10.9.0.1/24 dev lbx && "
			    "ip -6 addr add 2001:db8::1/64 dev lbx nodad && "
			    "ip link set lbx up && ip link set lby up");
	return 0;
}

static inline int without_veth(void **state)
{
	return sandbox_missing[0] ? 0 : system("ip link del lbx 2>/dev/null || :");
}

#define with_net(test) cmocka_unit_test_setup_teardown(test, with_veth, without_veth)

#endif
