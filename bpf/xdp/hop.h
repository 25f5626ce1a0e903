/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The MAC address of a neighbour. Each CPU remembers its answers for one tick of the clock, because
 * the hash table costs several calls.
 */
#ifndef LB_BPF_XDP_HOP_H
#define LB_BPF_XDP_HOP_H

#include <linux/if_ether.h>

#include <bpf/bpf_endian.h>

#include "xdp/maps.h"

#define XDP_RECENT_BITS 8

struct xdp_recent {
	struct lb_xdp_neighbour neighbour;
	lb_mac mac;
	__u8 pad[6];
	__u64 at_ns; /* CLOCK_MONOTONIC_COARSE */
};

/* What each CPU has lately found in lb_xdp_hops. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << XDP_RECENT_BITS);
	__type(key, __u32); /* a hash of the neighbour */
	__type(value, struct xdp_recent);
} lb_xdp_recent SEC(".maps");

static __always_inline void xdp_copy_mac(__u8 *to, const __u8 *from)
{
	for (int i = 0; i < ETH_ALEN / 2; i++) /* memcpy would go byte by byte */
		((__u16 *)to)[i] = ((const __u16 *)from)[i];
}

static __always_inline bool xdp_same_neighbour(const struct lb_xdp_neighbour *a,
					       const struct lb_xdp_neighbour *b)
{
	__u32 differs = a->ifindex ^ b->ifindex;

	for (int i = 0; i < 4; i++)
		differs |= a->addr[i] ^ b->addr[i];
	return !differs;
}

/* Returns the MAC address of <n>, or NULL. <now> is of CLOCK_MONOTONIC_COARSE. */
static __always_inline const __u8 *xdp_mac_of(const struct lb_xdp_neighbour *n, __u64 now)
{
	__u32 at = (bpf_ntohl(n->addr[3]) + (n->ifindex << 16)) * 0x9e3779b1u >>
		   (32 - XDP_RECENT_BITS);
	struct xdp_recent *recent = bpf_map_lookup_elem(&lb_xdp_recent, &at);
	struct lb_xdp_hop *hop;

	if (!recent)
		return NULL;
	if (recent->at_ns == now && xdp_same_neighbour(&recent->neighbour, n))
		return recent->mac;
	hop = bpf_map_lookup_elem(&lb_xdp_hops, n);
	if (!hop)
		return NULL;
	/* While the ring is full, a later packet reports it. */
	if (!hop->used && !bpf_ringbuf_output(&lb_xdp_used, (void *)n, sizeof(*n), 0))
		hop->used = 1;
	recent->neighbour = *n;
	recent->at_ns = now;
	xdp_copy_mac(recent->mac, hop->mac);
	return recent->mac;
}

#endif
