// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * xdp_hook: the only program that is attached at XDP (userspace/kernel/xdp/hook.h). It runs the
 * programs of its table in turn, and passes every frame while the table is empty.
 *
 * An attached copy serves later versions of the daemon too. So a change to this file needs a new
 * LB_XDP_HOOK_TABLE.
 */
#include <linux/bpf.h>
#include <linux/types.h>

#include <bpf/bpf_helpers.h>
#include <xdp/xdp_helpers.h>

#include <lb/xdp_hook.h>

/* Tells the hooks of instances apart when their pins are lost. */
const volatile __u32 hook_instance;

/* The programs that the hook runs, by enum lb_xdp_user. */
struct {
	__uint(type, BPF_MAP_TYPE_PROG_ARRAY);
	__uint(max_entries, LB_XDP_HOOK_SLOTS);
	__type(key, __u32);
	__type(value, __u32);
} lb_xdp_programs SEC(".maps");

/*
 * Settings for libxdp's dispatcher. A firewall must see a packet before we forward it, so the hook
 * runs late: the default priority is 50. The next program runs after XDP_PASS.
 */
struct {
	__uint(priority, 1000);
	__uint(XDP_PASS, 1);
} XDP_RUN_CONFIG(xdp_hook);

/*
 * A program that a function calls by a tail call returns to the caller of that function. Neither
 * the compiler nor the verifier expects that. The barrier hides the result from the compiler, and
 * the verifier assumes nothing about the result of a global function.
 */
__noinline int xdp_hook_forward(struct xdp_md *ctx)
{
	int verdict = XDP_PASS;

	bpf_tail_call_static(ctx, &lb_xdp_programs, LB_XDP_FORWARDING);
	barrier_var(verdict);
	return verdict;
}

SEC("xdp")
int xdp_hook(struct xdp_md *ctx)
{
	int verdict;

	bpf_tail_call_static(ctx, &lb_xdp_programs, LB_XDP_HOOK_ONLY);
	verdict = xdp_hook_forward(ctx);
	if (verdict == XDP_PASS)
		bpf_tail_call_static(ctx, &lb_xdp_programs, LB_XDP_ADMISSION);
	return verdict;
}

char _license[] SEC("license") = "Dual MIT/GPL";
