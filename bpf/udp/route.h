/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The routes to peers, at any hook. Each datagram looks them up, so no flow keeps a route that may
 * become wrong.
 */
#ifndef LB_BPF_UDP_ROUTE_H
#define LB_BPF_UDP_ROUTE_H

#include "udp/maps.h"
#include "udp/read.h"

/* The hop limit with which <p> leaves. 0: the programs must not forward. */
static __always_inline __u32 udp_hop_limit(const struct lb_udp_shared *shared,
					   const struct udp_packet *p)
{
	return p->ipv6 ? shared->hop_limit[1] : shared->hop_limit[0];
}

/* Finds the route to <peer>. Returns the enum lb_udp_pass; *ret is valid if that is NONE. */
static __always_inline __u32 udp_route_to(const lb_mapped_ip peer, struct lb_nat_route *ret)
{
	const struct lb_nat_prefix key = {128, {peer[0], peer[1], peer[2], peer[3]}};
	const struct lb_nat_route *route = bpf_map_lookup_elem(&lb_udp_ways, &key);

	if (!route)
		return LB_UDP_PASS_ROUTE;
	*ret = *route;
	if (ret->closed == LB_NAT_ROUTE_IPSEC)
		return LB_UDP_PASS_IPSEC;
	return !lb_nat_route_leads(ret->closed) || !ret->ifindex ? LB_UDP_PASS_ROUTE
								 : LB_UDP_PASS_NONE;
}

/* Whether ICMP has said that the path to <peer> is too narrow for packets of <bytes>. */
static __always_inline bool udp_is_too_big(const struct lb_udp_shared *shared,
					   const lb_mapped_ip peer, __u32 bytes)
{
	/* Linux 6.1 takes a key only from the stack. */
	const struct lb_udp_peer key = {{peer[0], peer[1], peer[2], peer[3]}};
	const struct lb_udp_mtu *mtu;

	if (!shared->mtus_until_ns || bpf_ktime_get_coarse_ns() > shared->mtus_until_ns)
		return false;
	mtu = bpf_map_lookup_elem(&lb_udp_mtus, &key);
	return mtu && bytes > mtu->bytes && bpf_ktime_get_coarse_ns() < mtu->until_ns;
}

/*
 * Finds the route for <p>, which has come by <ifindex>, to the peer of <to>. Returns the enum
 * lb_udp_pass. A datagram that does not come by the route to its sender is for the stack to judge:
 * rp_filter, a rule for its interface or a route by marks may concern it.
 *
 * LB_UDP_PASS_BRIDGE: *ret is valid, and nothing else is in the way. But one of the peers is behind
 * a bridge whose packets pass netfilter before they come here: see udp_may_be_translated().
 */
UDP_STEP int udp_route(const struct udp_packet *p, __u32 ifindex, const struct lb_udp_key *to,
		       struct lb_nat_route *ret)
{
	const struct lb_udp_shared *shared = udp_element_of(&lb_udp_shared, 0);
	__u32 reason, bytes, bridged;

	if (!p || !to || !ret || !shared)
		return LB_UDP_PASS_ROUTE;
	if (lb_ip_is_mapped(to->peer) == p->ipv6)
		return LB_UDP_PASS_FAMILY;
	reason = udp_route_to(p->key.peer, ret);
	if (reason)
		return reason;
	if (ret->ifindex != ifindex || to->variant)
		return LB_UDP_PASS_ROUTE;
	bridged = ret->closed;
	reason = udp_route_to(to->peer, ret);
	if (reason)
		return reason;
	bytes = udp_ip_len(p) + sizeof(p->uh) + p->size;
	if (bytes > ret->mtu || udp_is_too_big(shared, to->peer, bytes))
		return LB_UDP_PASS_SIZE;
	return bridged | ret->closed ? LB_UDP_PASS_BRIDGE : LB_UDP_PASS_NONE;
}

/*
 * Whether netfilter may have to translate a datagram of <f> that leaves by <route>.
 * The datagrams from a bridge arrive as netfilter has left them, so they can be forwarded. But they
 * do not show that the way back needs no NAT. Only conntrack knows that, and the daemon asks it.
 */
static __always_inline bool udp_may_be_translated(const struct lb_nat_route *route,
						  const struct lb_udp_flow *f)
{
	return route->closed == LB_NAT_ROUTE_BRIDGE && f->side[0].proof != LB_UDP_UNTRANSLATED;
}

#endif
