// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * Marks a sample (include/lb/xdp_samples.h) whose frame a driver has refused. Only tracepoints tell
 * of that: include/trace/events/xdp.h.
 *
 * They name devices by pointers, which only the kernel's BTF could explain. So the first event on a
 * CPU after a sample counts for that sample. Now and then it is about another frame, and the daemon
 * allows for that.
 */
#include <linux/errno.h>

#include "xdp/samples.h"

/* A driver gets the frames of a batch within this time. */
#define BATCH_NS 20000000ull

/* Whether <err> is about the driver, and not about its load or one frame. */
static __always_inline bool trace_is_lasting(int err)
{
	return err == -EOPNOTSUPP || err == -ENXIO || err == -ENETDOWN || err == -EINVAL;
}

static __always_inline int trace_note(int err)
{
	struct lb_xdp_latest *latest = xdp_latest();
	struct lb_xdp_samples *all;
	__u32 kind, slot;
	__u64 taken_ns;

	if (!latest || !latest->taken_ns)
		return 0;
	taken_ns = latest->taken_ns;
	latest->taken_ns = 0;
	if (!trace_is_lasting(err) || bpf_ktime_get_ns() - taken_ns > BATCH_NS)
		return 0;
	all = xdp_samples_of(latest->pair);
	kind = latest->kind;
	slot = latest->slot;
	if (all && kind < LB_XDP_KINDS_)
		all->slot[kind][slot % LB_XDP_SLOTS].refused = 1;
	return 0;
}

/* The device has no function for XDP's frames. */
SEC("raw_tp/xdp_redirect_err")
int xdp_trace_err(struct bpf_raw_tracepoint_args *ctx)
{
	return trace_note((int)ctx->args[3]);
}

/* That function has returned. A full transmit ring is no error here. */
SEC("raw_tp/xdp_devmap_xmit")
int xdp_trace_xmit(struct bpf_raw_tracepoint_args *ctx)
{
	return trace_note((int)ctx->args[4]);
}

/* The same for XDP_TX on veth. */
SEC("raw_tp/xdp_bulk_tx")
int xdp_trace_tx(struct bpf_raw_tracepoint_args *ctx)
{
	return trace_note((int)ctx->args[3]);
}

char _license[] SEC("license") = "Dual MIT/GPL";
