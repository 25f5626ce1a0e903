/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The maps that xdp_graft and xdp_udp share: see include/lb/xdp.h. */
#ifndef LB_BPF_XDP_MAPS_H
#define LB_BPF_XDP_MAPS_H

#include <lb/xdp.h>

#include "lib/hook.h"

/* The deadline, the interfaces, and which of them are in use together. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_xdp_shared);
} lb_xdp_shared SEC(".maps");

/* The MAC addresses of gateways and of peers on the link. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, LB_XDP_HOPS_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_xdp_neighbour);
	__type(value, struct lb_xdp_hop);
} lb_xdp_hops SEC(".maps");

/* Stale neighbours that packets have left by. The kernel has to check those. */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 16);
} lb_xdp_used SEC(".maps");

/* The interfaces that frames are redirected to. */
struct {
	__uint(type, BPF_MAP_TYPE_DEVMAP);
	__uint(max_entries, LB_XDP_IFACES_MAX);
	__type(key, __u32);   /* an interface's number */
	__type(value, __u32); /* ifindex */
} lb_xdp_ports SEC(".maps");

/* Packets that were forwarded. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_XDP_PAIRS_MAX);
	__type(key, __u32); /* lb_xdp_pair() */
	__type(value, __u64);
} lb_xdp_sent SEC(".maps");

/* Packets of established flows that were left to TC. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_XDP_PASS_MAX_);
	__type(key, __u32); /* enum lb_xdp_pass */
	__type(value, __u64);
} lb_xdp_passed SEC(".maps");

static __always_inline void xdp_count(void *counters, __u32 which)
{
	__u64 *n = bpf_map_lookup_elem(counters, &which);

	if (n)
		++*n;
}

/* Counts a packet that is left to TC. Returns false. */
static __always_inline bool xdp_pass_to_tc(enum lb_xdp_pass why)
{
	xdp_count(&lb_xdp_passed, why);
	return false;
}

#endif
