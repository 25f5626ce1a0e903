/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The route of a frame through XDP, for any protocol. A program calls xdp_arrive(), xdp_aim() and
 * xdp_find_hop(), and passes the frame when one of them fails. Only xdp_send() changes the frame.
 */
#ifndef LB_BPF_XDP_ROUTE_H
#define LB_BPF_XDP_ROUTE_H

#include <linux/if_ether.h>

#include "graft/maps.h"
#include "graft/packet.h"
#include "xdp/frame.h"
#include "xdp/hop.h"
#include "xdp/maps.h"

struct xdp_route {
	struct lb_xdp_shared *shared;
	const struct lb_xdp_card *in, *out;
	const __u8 *hop; /* its MAC address */
	__u64 now;       /* CLOCK_MONOTONIC_COARSE */
};

static __always_inline bool xdp_same_mac(const __u8 *a, const __u8 *b)
{
	__u32 differs = 0;

	for (int i = 0; i < ETH_ALEN / 2; i++)
		differs |= ((const __u16 *)a)[i] ^ ((const __u16 *)b)[i];
	return !differs;
}

/* The interface that routes name for <ifindex>, or NULL. */
static __always_inline const struct lb_xdp_card *xdp_iface_of(const struct lb_xdp_shared *shared,
							      __u32 ifindex)
{
	int number = lb_xdp_iface_number(shared, ifindex);

	if (number < 0)
		return NULL;
	asm volatile("" : "+r"(number)); /* the verifier needs the bound that clang would drop */
	number = shared->cards[number & (LB_XDP_IFACES_MAX - 1)].master;
	return &shared->cards[number & (LB_XDP_IFACES_MAX - 1)];
}

/*
 * Whether the deadline is ahead, and the frame is for this host. The kernel has not looked at its
 * address yet, and a card in promiscuous mode also delivers frames that are bridged or for other
 * hosts.
 */
static __always_inline bool xdp_arrive(const struct xdp_md *ctx, struct xdp_route *route)
{
	const __u32 zero = 0;
	const struct ethhdr *eth;

	route->shared = bpf_map_lookup_elem(&lb_xdp_shared, &zero);
	route->now = bpf_ktime_get_coarse_ns();
	if (!route->shared || route->now >= route->shared->until_ns)
		return false;
	route->in = xdp_iface_of(route->shared, ctx->ingress_ifindex);
	eth = xdp_ethernet_of(ctx);
	return route->in && eth && xdp_same_mac(eth->h_dest, route->in->mac);
}

static __always_inline bool xdp_has_bit(__u64 ifaces, const struct lb_xdp_card *iface)
{
	return ifaces >> (iface->master % LB_XDP_IFACES_MAX) & 1;
}

/*
 * Whether the frame may leave by <ifindex>, if only for a trial. <back> is the interface that leads
 * to its sender.
 */
static __always_inline bool xdp_aim(struct xdp_route *route, __u32 ifindex, __u32 back)
{
	route->out = xdp_iface_of(route->shared, ifindex);
	if (!route->out || !xdp_has_bit(route->in->open | route->in->on_trial, route->out) ||
	    (route->in->symmetric && back != route->in->ifindex))
		return xdp_pass_to_tc(LB_XDP_PASS_PAIR);
	return true;
}

/*
 * Finds the MAC address for an IP packet of <bytes> to <peer>, which has one word or four. <hop> is
 * an index in lb_graft_hops, or LB_GRAFT_HOP_PEER. With 0 only the kernel knows the route.
 */
static __always_inline bool xdp_find_hop(struct xdp_route *route, __u32 hop, bool ipv6,
					 const __be32 *peer, __u32 bytes)
{
	struct lb_xdp_neighbour next = {.ifindex = route->out->ifindex};

	if (bytes > route->out->mtu)
		return xdp_pass_to_tc(LB_XDP_PASS_SIZE);
	if (hop != LB_GRAFT_HOP_PEER) {
		const struct lb_graft_gateway *gateway = bpf_map_lookup_elem(&lb_graft_hops, &hop);

		if (!gateway || (gateway->family != AF_INET && gateway->family != AF_INET6))
			return xdp_pass_to_tc(LB_XDP_PASS_HOP);
		ipv6 = gateway->family == AF_INET6;
		peer = gateway->addr;
	}
	lb_ip_map(next.addr, peer[0]);
	for (int i = 0; ipv6 && i < 4; i++)
		next.addr[i] = peer[i];
	route->hop = xdp_mac_of(&next, route->now);
	return route->hop || xdp_pass_to_tc(LB_XDP_PASS_HOP);
}

/*
 * The last step that can fail. Returns the program's verdict: XDP_PASS, or one that it must give
 * after xdp_send().
 */
static __always_inline int xdp_verdict(const struct xdp_route *route)
{
	return route->in == route->out
		       ? XDP_TX
		       : (int)bpf_redirect_map(&lb_xdp_ports, route->out->master, XDP_PASS);
}

/* Addresses the frame to the next hop, and counts it. */
static __always_inline void xdp_send(const struct xdp_md *ctx, const struct xdp_route *route)
{
	struct ethhdr *eth = xdp_ethernet_of(ctx);

	if (!eth)
		return;
	xdp_copy_mac(eth->h_dest, route->hop);
	xdp_copy_mac(eth->h_source, route->out->mac);
	xdp_count(&lb_xdp_sent, lb_xdp_pair(route->in->master, route->out->master));
}

#endif
