/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Finds the packets for UDP flows that have a client's address. The packets are only read. */
#ifndef LB_BPF_STEER_UDP_H
#define LB_BPF_STEER_UDP_H

#include <linux/bpf.h>

#include <bpf/bpf_helpers.h>

#include "steer/read.h"

#define STEER_IPV6_MORE 1 /* in the fragment header, beside the offset */

/* The addresses of UDP flows that have a client's address. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, LB_STEER_UDP_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_steer_udp_key);
	__type(value, __u8);
} lb_steer_udp SEC(".maps");

/*
 * Whether the fragments of a datagram are ours. Its id stands in place of the ports. The id 0
 * answers for the datagrams whose first fragment has not come yet.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, LB_STEER_FRAGMENTS_MAX);
	__type(key, struct lb_steer_key);
	__type(value, __u8);
} lb_steer_pieces SEC(".maps");

/* What an IP header says, with the fragment header of IPv6. */
struct steer_ip {
	__u32 len;
	__u32 id;
	__u8 protocol;
	bool fragment;
	bool later; /* a fragment without the header of its protocol */
};

static __always_inline bool steer_udp_read_v4(struct __sk_buff *skb, __u32 at, __be32 *from,
					      __be32 *to, struct steer_ip *ret)
{
	struct iphdr ip;

	if (bpf_skb_load_bytes(skb, at, &ip, sizeof(ip)) || ip.version != 4 || ip.ihl < 5)
		return false;
	lb_ip_map(from, ip.saddr);
	lb_ip_map(to, ip.daddr);
	*ret = (struct steer_ip){
		.len = ip.ihl * 4,
		.id = 1u << 16 | ip.id,
		.protocol = ip.protocol,
		.fragment = ip.frag_off & bpf_htons(PARSE_IPV4_OFFSET | PARSE_IPV4_MORE),
		.later = ip.frag_off & bpf_htons(PARSE_IPV4_OFFSET),
	};
	return true;
}

static __always_inline bool steer_udp_read_v6(struct __sk_buff *skb, __u32 at, __be32 *from,
					      __be32 *to, struct steer_ip *ret)
{
	struct {
		__u8 next, reserved;
		__be16 offset;
		__be32 id;
	} piece;
	struct ipv6hdr ip;

	if (bpf_skb_load_bytes(skb, at, &ip, sizeof(ip)) || ip.version != 6)
		return false;
	__builtin_memcpy(from, &ip.saddr, sizeof(ip.saddr));
	__builtin_memcpy(to, &ip.daddr, sizeof(ip.daddr));
	*ret = (struct steer_ip){.len = sizeof(ip), .protocol = ip.nexthdr};
	if (ip.nexthdr != IPPROTO_FRAGMENT)
		return true;
	if (bpf_skb_load_bytes(skb, at + sizeof(ip), &piece, sizeof(piece)))
		return false;
	*ret = (struct steer_ip){
		.len = sizeof(ip) + sizeof(piece),
		.id = piece.id,
		.protocol = piece.next,
		.fragment = piece.offset & bpf_htons(PARSE_IPV6_OFFSET | STEER_IPV6_MORE),
		.later = piece.offset & bpf_htons(PARSE_IPV6_OFFSET),
	};
	return true;
}

static __always_inline bool steer_udp_read(struct __sk_buff *skb, __u32 at, __be32 *from,
					   __be32 *to, struct steer_ip *ret)
{
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return steer_udp_read_v4(skb, at, from, to, ret);
	return skb->protocol == bpf_htons(ETH_P_IPV6) && steer_udp_read_v6(skb, at, from, to, ret);
}

static __always_inline void steer_udp_set_id(struct lb_steer_key *key, __u32 id)
{
	key->backend_port = (lb_port)(id >> 16);
	key->port = (lb_port)id;
}

static __always_inline void steer_udp_note_first(struct lb_steer_key *key, __u32 id, __u8 ours)
{
	steer_udp_set_id(key, id);
	if (id)
		bpf_map_update_elem(&lb_steer_pieces, key, &ours, BPF_ANY);
	steer_udp_set_id(key, 0);
	if (ours && !bpf_map_lookup_elem(&lb_steer_pieces, key))
		bpf_map_update_elem(&lb_steer_pieces, key, &ours, BPF_ANY);
}

static __always_inline bool steer_udp_follows(struct lb_steer_key *key, __u32 id)
{
	const __u8 *ours;

	steer_udp_set_id(key, id);
	ours = bpf_map_lookup_elem(&lb_steer_pieces, key);
	if (ours)
		return *ours;
	steer_udp_set_id(key, 0);
	return bpf_map_lookup_elem(&lb_steer_pieces, key);
}

/* An error is about a datagram that went to the backend. Here <at> is where ICMP begins. */
static __always_inline bool steer_udp_is_error(struct __sk_buff *skb, __u32 at,
					       struct lb_steer_udp_key *flow)
{
	struct steer_ip quoted;
	__be16 ports[2];
	__u8 type;

	if (bpf_skb_load_bytes(skb, at, &type, 1) ||
	    !steer_is_icmp_error(skb->protocol == bpf_htons(ETH_P_IPV6), type))
		return false;
	at += ICMP_HEADER_LEN;
	if (!steer_udp_read(skb, at, flow->key.client, flow->key.backend, &quoted) ||
	    quoted.protocol != IPPROTO_UDP || quoted.later ||
	    bpf_skb_load_bytes(skb, at + quoted.len, ports, sizeof(ports)))
		return false;
	flow->key.port = ports[0];
	flow->key.backend_port = ports[1];
	return bpf_map_lookup_elem(&lb_steer_udp, flow);
}

/*
 * Returns 1 for an answer to such a flow, a fragment of one, or an ICMP error about the flow. All
 * flows have local ports from <port_min> to <port_max>. Not static: the verifier checks it once.
 */
__noinline int steer_udp(struct __sk_buff *skb, __u32 at, __u32 port_min, __u32 port_max)
{
	struct lb_steer_udp_key flow = {.bits = LB_STEER_KEY_BITS};
	struct steer_ip ip;
	__be16 ports[2];
	bool ours;

	if (!steer_udp_read(skb, at, flow.key.backend, flow.key.client, &ip))
		return 0;
	if (ip.protocol == (skb->protocol == bpf_htons(ETH_P_IP) ? IPPROTO_ICMP : IPPROTO_ICMPV6))
		return !ip.fragment && steer_udp_is_error(skb, at + ip.len, &flow);
	if (ip.protocol != IPPROTO_UDP)
		return 0;
	if (ip.later)
		return steer_udp_follows(&flow.key, ip.id);
	if (bpf_skb_load_bytes(skb, at + ip.len, ports, sizeof(ports)))
		return 0;
	flow.key.backend_port = ports[0];
	flow.key.port = ports[1];
	ours = bpf_ntohs(ports[1]) >= port_min && bpf_ntohs(ports[1]) <= port_max &&
	       bpf_map_lookup_elem(&lb_steer_udp, &flow);
	if (ip.fragment)
		steer_udp_note_first(&flow.key, ip.id, ours);
	return ours;
}

#endif
