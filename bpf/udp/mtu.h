/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Learns the MTU of a path as this host does, from ICMP. Larger datagrams then go to the sockets,
 * which send them in fragments. So a false message costs only speed, and needs no check.
 */
#ifndef LB_BPF_UDP_MTU_H
#define LB_BPF_UDP_MTU_H

#include "udp/maps.h"
#include "udp/read.h"

#define UDP_ICMP_UNREACHABLE 3
#define UDP_ICMP_FRAG_NEEDED 4
#define UDP_ICMPV6_TOO_BIG   2

struct udp_icmp {
	__u8 type, code;
	__be16 check;
	__be32 mtu;
};

static __always_inline bool udp_read_too_big_ipv4(struct hook_context *ctx,
						  struct lb_udp_peer *peer, __u32 *mtu)
{
	struct iphdr ip;
	struct {
		struct udp_icmp icmp;
		struct iphdr quoted;
	} m;

	if (hook_load(ctx, ETH_HLEN, &ip, sizeof(ip)) ||
	    hook_load(ctx, ETH_HLEN + ip.ihl * 4, &m, sizeof(m)) ||
	    m.icmp.type != UDP_ICMP_UNREACHABLE || m.icmp.code != UDP_ICMP_FRAG_NEEDED)
		return false;
	lb_ip_map(peer->addr, m.quoted.daddr);
	*mtu = bpf_ntohl(m.icmp.mtu) & 0xffff;
	return true;
}

static __always_inline bool udp_read_too_big_ipv6(struct hook_context *ctx,
						  struct lb_udp_peer *peer, __u32 *mtu)
{
	struct {
		struct udp_icmp icmp;
		struct ipv6hdr quoted;
	} m;

	if (hook_load(ctx, ETH_HLEN + sizeof(struct ipv6hdr), &m, sizeof(m)) ||
	    m.icmp.type != UDP_ICMPV6_TOO_BIG)
		return false;
	__builtin_memcpy(peer->addr, &m.quoted.daddr, sizeof(peer->addr));
	*mtu = bpf_ntohl(m.icmp.mtu);
	return true;
}

/* The packet is an ICMP message. As for Linux, an MTU rises only when the lower one expires. */
static __always_inline void udp_learn_mtu(struct hook_context *ctx, bool ipv6)
{
	struct lb_udp_shared *shared = udp_element_of(&lb_udp_shared, 0);
	const struct lb_udp_mtu *known;
	struct lb_udp_mtu mtu = {};
	struct lb_udp_peer peer;
	__u64 now_ns;

	if (!shared || !(ipv6 ? udp_read_too_big_ipv6(ctx, &peer, &mtu.bytes)
			      : udp_read_too_big_ipv4(ctx, &peer, &mtu.bytes)))
		return;
	now_ns = bpf_ktime_get_ns();
	known = bpf_map_lookup_elem(&lb_udp_mtus, &peer);
	if (known && known->bytes < mtu.bytes && now_ns < known->until_ns)
		return;
	mtu.until_ns = now_ns + LB_UDP_MTU_NS;
	bpf_map_update_elem(&lb_udp_mtus, &peer, &mtu, BPF_ANY);
	shared->mtus_until_ns = mtu.until_ns;
}

#endif
