/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Takes a packet to the local stack, whatever its destination address is.
 *
 * bpf_redirect_neigh() gives a packet the route to its destination, and lo keeps that route. So the
 * packet has the loopback address as its destination while the kernel looks for the route.
 * steer_restore() puts the real address back at TC egress of lo, before anything else has seen the
 * packet. No checksum has to change.
 */
#ifndef LB_BPF_STEER_DELIVER_H
#define LB_BPF_STEER_DELIVER_H

#include <linux/pkt_cls.h>

#include <lb/steer.h>

#include "graft/packet.h"

#define STEER_DADDR_V4 (ETH_HLEN + __builtin_offsetof(struct iphdr, daddr))
#define STEER_DADDR_V6 (ETH_HLEN + __builtin_offsetof(struct ipv6hdr, daddr))

/* Writes the destination address. An IPv4 address is the last of the four words. */
static __always_inline long steer_store_destination(struct __sk_buff *skb, const __be32 addr[4])
{
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return bpf_skb_store_bytes(skb, STEER_DADDR_V4, &addr[3], sizeof(addr[3]), 0);
	return bpf_skb_store_bytes(skb, STEER_DADDR_V6, addr, 4 * sizeof(addr[0]), 0);
}

/* For a packet with an Ethernet header, at TC ingress. Returns the program's verdict. */
static __always_inline int steer_deliver(struct __sk_buff *skb)
{
	const bool ipv4 = skb->protocol == bpf_htons(ETH_P_IP);
	const __be32 loopback[4] = {0, 0, 0, ipv4 ? bpf_htonl(INADDR_LOOPBACK) : bpf_htonl(1)};
	__be32 real[4] = {};

	if (ipv4 ? bpf_skb_load_bytes(skb, STEER_DADDR_V4, &real[3], sizeof(real[3]))
		 : bpf_skb_load_bytes(skb, STEER_DADDR_V6, real, sizeof(real)))
		return TC_ACT_SHOT;
	if (steer_store_destination(skb, loopback))
		return TC_ACT_SHOT;
	skb->cb[0] = real[0];
	skb->cb[1] = real[1];
	skb->cb[2] = real[2];
	skb->cb[3] = real[3];
	skb->tc_index = LB_STEER_DELIVERED;
	return (int)bpf_redirect_neigh(LB_LOOPBACK, NULL, 0, 0);
}

/* Gives a packet of steer_deliver() its destination back. Returns the program's verdict. */
static __always_inline int steer_restore(struct __sk_buff *skb)
{
	const __be32 real[4] = {skb->cb[0], skb->cb[1], skb->cb[2], skb->cb[3]};

	return steer_store_destination(skb, real) ? TC_ACT_SHOT : TC_ACT_UNSPEC;
}

/*
 * For a packet with an Ethernet header, at TC egress: lets it arrive at lo, where steer_deliver()
 * follows. It loses its route on the way, which bpf_redirect_neigh() of older kernels would
 * overwrite and never release.
 */
static __always_inline int steer_turn_back(struct __sk_buff *skb)
{
	skb->tc_index = LB_STEER_TURNED;
	return (int)bpf_redirect(LB_LOOPBACK, BPF_F_INGRESS);
}

/* Gives a packet of a tunnel the Ethernet header that lo needs. False: it has to be dropped. */
static __always_inline bool steer_add_frame(struct __sk_buff *skb)
{
	const struct ethhdr eth = {.h_proto = (__be16)skb->protocol};

	return !bpf_skb_change_head(skb, ETH_HLEN, 0) &&
	       !bpf_skb_store_bytes(skb, 0, &eth, sizeof(eth), 0);
}

#endif
