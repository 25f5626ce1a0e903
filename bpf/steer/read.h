/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Finds out which connection to a backend a packet may belong to. These functions only read. <at>
 * is the number of bytes before the IP header.
 */
#ifndef LB_BPF_STEER_READ_H
#define LB_BPF_STEER_READ_H

#include <lb/steer.h>

#include "lib/ip_header.h"

struct steer_packet {
	struct lb_steer_key key;
	struct tcphdr th; /* of an ICMP error: only the ports of the quoted packet */
	bool ipv6;
	bool icmp;
	bool plain; /* it has no IP options or extension headers */
};

/*
 * Reads the IP header: its addresses into <from> and <to>, and its length into *len. Returns enum
 * parsed.
 */
static __always_inline int steer_read_ip(struct __sk_buff *skb, __u32 at, bool ipv6, __be32 *from,
					 __be32 *to, __u32 *len)
{
	struct ipv6hdr ip6;
	struct iphdr ip4;

	if (ipv6) {
		if (bpf_skb_load_bytes(skb, at, &ip6, sizeof(ip6)))
			return PARSED_OTHER;
		__builtin_memcpy(from, &ip6.saddr, sizeof(ip6.saddr));
		__builtin_memcpy(to, &ip6.daddr, sizeof(ip6.daddr));
		return parse_ipv6(skb, at, &ip6, len);
	}
	if (bpf_skb_load_bytes(skb, at, &ip4, sizeof(ip4)))
		return PARSED_OTHER;
	lb_ip_map(from, ip4.saddr);
	lb_ip_map(to, ip4.daddr);
	return parse_ipv4(&ip4, len);
}

/* An error is about a packet that went to the backend. Here <at> is where ICMP begins. */
static __always_inline bool steer_read_icmp(struct __sk_buff *skb, __u32 at, struct steer_packet *p)
{
	__u32 len = 0;
	__u8 type;

	if (bpf_skb_load_bytes(skb, at, &type, 1) || !ip_is_icmp_error(p->ipv6, type))
		return false;
	at += ICMP_HEADER_LEN;
	if (steer_read_ip(skb, at, p->ipv6, p->key.client, p->key.backend, &len) != PARSED_TCP ||
	    bpf_skb_load_bytes(skb, at + len, &p->th, 2 * sizeof(__be16)))
		return false;
	p->key.backend_port = p->th.dest;
	p->key.port = p->th.source;
	p->icmp = true;
	return true;
}

/* Fills in <p>, which is all zero. False: the packet is neither TCP nor an error about TCP. */
static __always_inline bool steer_read(struct __sk_buff *skb, __u32 at, struct steer_packet *p)
{
	__u32 len = 0;
	int parsed;

	p->ipv6 = skb->protocol == bpf_htons(ETH_P_IPV6);
	if (!p->ipv6 && skb->protocol != bpf_htons(ETH_P_IP))
		return false;
	parsed = steer_read_ip(skb, at, p->ipv6, p->key.backend, p->key.client, &len);
	if (parsed == PARSED_ICMP)
		return steer_read_icmp(skb, at + len, p);
	if (parsed != PARSED_TCP || bpf_skb_load_bytes(skb, at + len, &p->th, sizeof(p->th)))
		return false;
	p->key.backend_port = p->th.source;
	p->key.port = p->th.dest;
	p->plain = len == (p->ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr));
	return true;
}

#endif
