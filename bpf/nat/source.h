/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Which clients reach a backend under their own address: see TRANSPARENT in lb/nat_lease.h. */
#ifndef LB_BPF_NAT_SOURCE_H
#define LB_BPF_NAT_SOURCE_H

#include <lb/nat_route.h>
#include <lb/steer.h>

#include "nat/lease.h"

/* Source addresses whose packets this host may route or encrypt in a way of their own. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, 2 * LB_NAT_SINGLED_MAX); /* new prefixes come before old ones go */
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_nat_prefix);
	__type(value, __u32); /* 1: the prefix is one of IPv6 */
} lb_nat_singled SEC(".maps");

/* The origin of the flow whose packets to the client leave like <back>. */
static __always_inline void nat_origin_of_leg(const struct lb_graft_leg *back,
					      struct nat_origin *ret)
{
	nat_map_leg_address(back->fixed & LB_GRAFT_IPV6, back->daddr, ret->addr);
	ret->ifindex = back->ifindex;
}

/* The origin of <client>, whose answers leave by <route>. */
static __always_inline void nat_origin_of(const __be32 client[4], const struct lb_nat_route *route,
					  struct nat_origin *ret)
{
	for (int i = 0; i < 4; i++)
		ret->addr[i] = client[i];
	ret->ifindex = route->ifindex;
}

/*
 * Why only the daemon can connect the client at <from> to the transparent <backend>, as a counter;
 * 0: the path can. Not static: the verifier checks it once.
 */
__noinline int nat_check_origin(const struct nat_origin *from, __u32 backend)
{
	const struct lb_nat_backend *b = nat_backend_of(backend);
	const struct lb_nat_lease *l = nat_lease_of(backend);
	struct lb_nat_prefix key = {.bits = 128};
	const __u32 *ipv6;
	__u32 differs = 0;

	if (!from || !b || !l)
		return LB_NAT_COUNT_UP_FULL;
	if (!from->ifindex || l->local)
		return LB_NAT_COUNT_UP_SOURCE;
	if (!b->ipv6 && !lb_steer_may_keep_ipv4(from->addr[3]))
		return LB_NAT_COUNT_UP_SOURCE;
	/* The backend would answer itself, and a neighbour directly. */
	nat_map_leg_address(b->ipv6, b->addr, key.addr);
	for (int i = 0; i < 4; i++)
		differs |= (key.addr[i] ^ from->addr[i]) & lb_ip_mask(128 - b->host_bits, i);
	if (!differs)
		return LB_NAT_COUNT_UP_SOURCE;
	__builtin_memcpy(key.addr, from->addr, sizeof(key.addr));
	ipv6 = bpf_map_lookup_elem(&lb_nat_singled, &key);
	return ipv6 && *ipv6 == b->ipv6 ? LB_NAT_COUNT_UP_ROUTE : 0;
}

/* Lets <leg> leave from the address of the client at <from>. */
static __always_inline void nat_take_address(struct lb_graft_leg *leg,
					     const struct nat_origin *from, bool ipv6)
{
	leg->saddr[0] = from->addr[ipv6 ? 0 : 3];
	for (int i = 1; i < 4; i++)
		leg->saddr[i] = ipv6 ? from->addr[i] : 0;
}

#endif
