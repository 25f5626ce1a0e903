/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The maps of tc_udp: see include/lb/udp_offload.h. Sizes of 1 are set by the daemon. */
#ifndef LB_BPF_UDP_MAPS_H
#define LB_BPF_UDP_MAPS_H

#include <lb/nat_route.h>
#include <lb/udp_offload.h>

#include "lib/hook.h"

/* The size of the table of flows, its secret and its epoch. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_udp_meta);
} lb_udp_meta SEC(".maps");

/* The entries whose keys have a hash. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* lb_udp_bucket_of() */
	__type(value, struct lb_udp_bucket);
} lb_udp_index SEC(".maps");

/* The flows. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* entry */
	__type(value, struct lb_udp_flow);
} lb_udp_flows SEC(".maps");

/* What else the program and the daemon tell each other. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_udp_shared);
} lb_udp_shared SEC(".maps");

/* The route to a prefix of peers. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, LB_NAT_ROUTES_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_nat_prefix);
	__type(value, struct lb_nat_route);
} lb_udp_ways SEC(".maps");

/* What ICMP has said about the path to a peer. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, LB_UDP_MTUS_MAX);
	__type(key, struct lb_udp_peer);
	__type(value, struct lb_udp_mtu);
} lb_udp_mtus SEC(".maps");

/* The entries that have become ANSWERED. */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, LB_UDP_RING_BYTES);
} lb_udp_ring SEC(".maps");

/* Datagrams of flows, by what became of them. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_UDP_PASS_MAX_);
	__type(key, __u32); /* enum lb_udp_pass */
	__type(value, __u64);
} lb_udp_counts SEC(".maps");

/*
 * A function that tc_udp needs in several places is not static, so that the verifier checks it
 * once. xdp_udp saves the call.
 */
#ifndef UDP_STEP
#define UDP_STEP __noinline
#endif

#define UDP_READ(word) (*(volatile typeof(word) *)&(word))
/*
 * BPF before Linux 6.15 has no load with acquire semantics. A compare-and-swap that fails orders
 * nothing on ARMv8.0 (emit_ll_sc_atomic).
 */
#define UDP_ACQUIRE(word) __sync_fetch_and_add(&(word), 0)

static __always_inline void *udp_element_of(void *array, __u32 index)
{
	return bpf_map_lookup_elem(array, &index);
}

static __always_inline void udp_count(enum lb_udp_pass what, __u32 datagrams)
{
	__u64 *n = udp_element_of(&lb_udp_counts, what);

	if (n)
		*n += datagrams;
}

#endif
