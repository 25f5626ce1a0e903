/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The maps of include/lb/xdp_samples.h. */
#ifndef LB_BPF_XDP_SAMPLES_H
#define LB_BPF_XDP_SAMPLES_H

#include <lb/xdp.h>
#include <lb/xdp_samples.h>

#include "lib/hook.h"

/* Packets whose arrival tells whether a pair of interfaces works. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_XDP_PAIRS_MAX);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* lb_xdp_pair() */
	__type(value, struct lb_xdp_samples);
} lb_xdp_samples SEC(".maps");

/* The sample that a driver's refusal would be about. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct lb_xdp_latest);
} lb_xdp_latest SEC(".maps");

static __always_inline struct lb_xdp_samples *xdp_samples_of(__u32 pair)
{
	return bpf_map_lookup_elem(&lb_xdp_samples, &pair);
}

static __always_inline struct lb_xdp_latest *xdp_latest(void)
{
	const __u32 zero = 0;

	return bpf_map_lookup_elem(&lb_xdp_latest, &zero);
}

#endif
