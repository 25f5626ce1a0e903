/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The maps of tc_udp: see include/lb/udp_offload.h. */
#ifndef LB_BPF_UDP_MAPS_H
#define LB_BPF_UDP_MAPS_H

#include <lb/nat_route.h>
#include <lb/udp_offload.h>

#include "udp/table.h"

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

static __always_inline void udp_count(enum lb_udp_pass what, __u32 datagrams)
{
	__u64 *n = udp_element_of(&lb_udp_counts, what);

	if (n)
		*n += datagrams;
}

#endif
