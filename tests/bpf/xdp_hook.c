/* SPDX-License-Identifier: MIT */
/* xdp_hook: which programs of its table run, and whose verdict counts. */
#include <linux/bpf.h>

#include <bpf/bpf.h>

#include "sandbox.h"

#include "base/cleanup.h"
#include "host/link_xdp.h"
#include "kernel/xdp/hook.h"

#define LOOPBACK 1u
#define NONE     (-1)

static struct lb_xdp_hook *hook;

static struct lb_xdp_hook *open_hook(bool takeover)
{
	const struct lb_xdp_hook_opts opts = {.takeover = takeover};
	struct lb_xdp_hook *h;
	char why[128] = "";

	assert_int_equal(lb_xdp_hook_open(&h, &opts), 0);
	if (lb_xdp_hook_attach(h, LOOPBACK, true, why, sizeof(why)))
		fail_msg("%s", why);
	lb_xdp_hook_end_start(h, NULL, NULL);
	return h;
}

static int setup(void **state)
{
	if (!sandbox_missing[0])
		hook = open_hook(false);
	return 0;
}

static int teardown(void **state)
{
	lb_xdp_hook_close(&hook);
	return sandbox_missing[0] ? 0 : lb_xdp_hook_unload(NULL);
}

/* Gives <user> a program that answers <verdict>, or NONE. */
static void set(struct lb_xdp_hook *h, enum lb_xdp_user user, int verdict)
{
	LIBBPF_OPTS(bpf_prog_load_opts, opts, .expected_attach_type = BPF_XDP);
	const struct bpf_insn code[] = {{.code = BPF_ALU64 | BPF_MOV | BPF_K, .imm = verdict},
					{.code = BPF_JMP | BPF_EXIT}};
	LB_AUTO_CLOSE int fd = -1;

	if (verdict != NONE) {
		fd = bpf_prog_load(BPF_PROG_TYPE_XDP, "answer", "MIT", code, LB_ARRAY_SIZE(code),
				   &opts);
		assert_true(fd >= 0);
	}
	assert_int_equal(lb_xdp_hook_set(h, user, fd), 0);
}

static uint32_t program_id(void)
{
	struct lb_link_xdp link;

	assert_int_equal(lb_link_xdp_read(LOOPBACK, &link), 0);
	return link.program;
}

static int answer(void)
{
	static const uint8_t frame[64];
	LIBBPF_OPTS(bpf_test_run_opts, opts, .data_in = frame, .data_size_in = sizeof(frame));
	LB_AUTO_CLOSE int fd = bpf_prog_get_fd_by_id(program_id());

	assert_int_equal(bpf_prog_test_run_opts(fd, &opts), 0);
	return (int)opts.retval;
}

static void the_first_verdict_other_than_pass_counts(void **state)
{
	static const int forwarding[] = {NONE, XDP_PASS, XDP_TX, XDP_REDIRECT, NONE};
	static const int admission[] = {NONE, XDP_PASS, XDP_DROP, NONE};

	sandbox_required();
	for (size_t f = 0; f < LB_ARRAY_SIZE(forwarding); f++) {
		set(hook, LB_XDP_FORWARDING, forwarding[f]);
		for (size_t a = 0; a < LB_ARRAY_SIZE(admission); a++) {
			int want = forwarding[f];

			if (want == NONE || want == XDP_PASS)
				want = admission[a] == NONE ? XDP_PASS : admission[a];
			set(hook, LB_XDP_ADMISSION, admission[a]);
			assert_int_equal(answer(), want);
		}
	}
}

static void the_old_daemon_leaves_the_programs_of_the_new_one(void **state)
{
	struct lb_xdp_hook *old = hook;
	uint32_t id;

	sandbox_required();
	id = program_id();
	set(old, LB_XDP_FORWARDING, XDP_TX);
	hook = open_hook(true);
	set(hook, LB_XDP_ADMISSION, XDP_DROP);
	assert_int_equal(answer(), XDP_TX);
	set(hook, LB_XDP_FORWARDING, XDP_REDIRECT);
	lb_xdp_hook_close(&old);
	assert_int_equal(answer(), XDP_REDIRECT);
	lb_xdp_hook_close(&hook);
	assert_int_equal(answer(), XDP_PASS);
	assert_int_equal(program_id(), id);
}

static void a_failed_takeover_leaves_only_the_old_programs(void **state)
{
	struct lb_xdp_hook *failed;

	sandbox_required();
	set(hook, LB_XDP_ADMISSION, XDP_DROP);
	failed = open_hook(true);
	set(failed, LB_XDP_ADMISSION, XDP_PASS);
	set(failed, LB_XDP_FORWARDING, XDP_TX);
	lb_xdp_hook_reclaim(hook);
	assert_int_equal(answer(), XDP_DROP);
	lb_xdp_hook_close(&failed);
	assert_int_equal(answer(), XDP_DROP);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(the_first_verdict_other_than_pass_counts, setup,
						teardown),
		cmocka_unit_test_setup_teardown(the_old_daemon_leaves_the_programs_of_the_new_one,
						setup, teardown),
		cmocka_unit_test_setup_teardown(a_failed_takeover_leaves_only_the_old_programs,
						setup, teardown),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
