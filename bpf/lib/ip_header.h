/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Reads the IP header of any protocol at TC, also that of a fragment or a quoted one. */
#ifndef LB_BPF_LIB_IP_HEADER_H
#define LB_BPF_LIB_IP_HEADER_H

#include <lb/address.h>

#include "lib/parse.h"

#define IP_HEADER_IPV6_MORE 1 /* in the fragment header, beside the offset */

#define ICMP_HEADER_LEN      8
#define ICMP_UNREACHABLE     3
#define ICMP_TIME_EXCEEDED   11
#define ICMP_PARAMETER       12
#define ICMPV6_FIRST_MESSAGE 128 /* lower types are errors */

/* What an IP header says, with the fragment header of IPv6. */
struct ip_header {
	__u32 len;
	__u32 id;
	__u8 protocol;
	__u8 hop_limit;
	bool fragment;
	bool later; /* a fragment without the header of its protocol */
};

static __always_inline bool ip_header_read_v4(struct __sk_buff *skb, __u32 at, __be32 *from,
					      __be32 *to, struct ip_header *ret)
{
	struct iphdr ip;

	if (bpf_skb_load_bytes(skb, at, &ip, sizeof(ip)) || ip.version != 4 || ip.ihl < 5)
		return false;
	lb_ip_map(from, ip.saddr);
	lb_ip_map(to, ip.daddr);
	*ret = (struct ip_header){
		.len = ip.ihl * 4,
		.id = 1u << 16 | ip.id,
		.protocol = ip.protocol,
		.hop_limit = ip.ttl,
		.fragment = ip.frag_off & bpf_htons(PARSE_IPV4_OFFSET | PARSE_IPV4_MORE),
		.later = ip.frag_off & bpf_htons(PARSE_IPV4_OFFSET),
	};
	return true;
}

static __always_inline bool ip_header_read_v6(struct __sk_buff *skb, __u32 at, __be32 *from,
					      __be32 *to, struct ip_header *ret)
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
	*ret = (struct ip_header){
		.len = sizeof(ip), .protocol = ip.nexthdr, .hop_limit = ip.hop_limit};
	if (ip.nexthdr != IPPROTO_FRAGMENT)
		return true;
	if (bpf_skb_load_bytes(skb, at + sizeof(ip), &piece, sizeof(piece)))
		return false;
	ret->len += sizeof(piece);
	ret->id = piece.id;
	ret->protocol = piece.next;
	ret->fragment = piece.offset & bpf_htons(PARSE_IPV6_OFFSET | IP_HEADER_IPV6_MORE);
	ret->later = piece.offset & bpf_htons(PARSE_IPV6_OFFSET);
	return true;
}

/* Reads the header that begins <at> bytes into the packet. <from> and <to> get lb_mapped_ip. */
static __always_inline bool ip_header_read(struct __sk_buff *skb, __u32 at, __be32 *from,
					   __be32 *to, struct ip_header *ret)
{
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return ip_header_read_v4(skb, at, from, to, ret);
	return skb->protocol == bpf_htons(ETH_P_IPV6) && ip_header_read_v6(skb, at, from, to, ret);
}

static __always_inline bool ip_is_icmp_error(bool ipv6, __u8 type)
{
	if (ipv6)
		return type < ICMPV6_FIRST_MESSAGE;
	return type == ICMP_UNREACHABLE || type == ICMP_TIME_EXCEEDED || type == ICMP_PARAMETER;
}

#endif
