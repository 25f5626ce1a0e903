/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Finds out which flow a packet belongs to, and who has sent it. These functions only read. */
#ifndef LB_BPF_PASSING_READ_H
#define LB_BPF_PASSING_READ_H

#include "lib/ip_header.h"
#include "passing/maps.h"

struct passing_packet {
	struct lb_passing_key key; /* of an ICMP error: that of the flow which it quotes */
	__u64 hash;                /* of <key>; 0 until a search needs it */
	lb_mac_word to, from;
	struct ip_header ip;
	struct tcphdr th; /* zero unless the packet itself is TCP */
	__u32 peer;       /* the slot of the sender, or PASSING_NOBODY */
	bool ipv6;
	bool icmp;
};

static __always_inline bool passing_read_ip(struct __sk_buff *skb, struct passing_packet *p)
{
	p->ipv6 = skb->protocol == bpf_htons(ETH_P_IPV6);
	return ip_header_read(skb, ETH_HLEN, p->key.client, p->key.own, &p->ip);
}

static __always_inline bool passing_has_ports(__u32 protocol)
{
	return protocol == IPPROTO_TCP || protocol == IPPROTO_UDP;
}

/* An error is about a packet that went to the client. <at> is where ICMP begins. */
static __always_inline bool passing_read_error(struct __sk_buff *skb, __u32 at,
					       struct passing_packet *p)
{
	struct ip_header quoted;
	lb_mapped_ip sender;
	__u32 differs = 0;
	lb_port ports[2];
	__u8 type;

	if (p->ip.fragment || bpf_skb_load_bytes(skb, at, &type, 1) ||
	    !ip_is_icmp_error(p->ipv6, type))
		return false;
	at += ICMP_HEADER_LEN;
	if (!ip_header_read(skb, at, sender, p->key.client, &quoted) || quoted.later ||
	    bpf_skb_load_bytes(skb, at + quoted.len, ports, sizeof(ports)))
		return false;
	for (int i = 0; i < 4; i++)
		differs |= sender[i] ^ p->key.own[i];
	p->key.own_port = ports[0];
	p->key.client_port = ports[1];
	p->key.protocol = quoted.protocol;
	p->icmp = true;
	return !differs && passing_has_ports(quoted.protocol);
}

/* The kernel itself puts such a header into a joined packet above 64 KB (BIG TCP). */
static __always_inline void passing_skip_extensions(struct __sk_buff *skb, struct ip_header *ip)
{
	__u32 len = parse_extensions(skb, ETH_HLEN + ip->len, ip->protocol);

	if (len && len <= PARSE_EXTENSIONS_LEN) {
		ip->len += len;
		ip->protocol = IPPROTO_TCP;
	}
}

/* Reads what follows the IP header. False: the packet belongs to no flow of TCP or UDP. */
static __always_inline bool passing_read_flow(struct __sk_buff *skb, struct passing_packet *p)
{
	__u32 at;

	if (p->ipv6 && !p->ip.later && parse_is_extension(p->ip.protocol))
		passing_skip_extensions(skb, &p->ip);
	at = ETH_HLEN + p->ip.len;
	if (p->ip.protocol == (p->ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP))
		return passing_read_error(skb, at, p);
	p->key.protocol = p->ip.protocol;
	if (!passing_has_ports(p->ip.protocol))
		return false;
	if (p->ip.later)
		return true;
	if (p->ip.protocol == IPPROTO_UDP)
		return !bpf_skb_load_bytes(skb, at, &p->key.client_port, 2 * sizeof(lb_port));
	if (bpf_skb_load_bytes(skb, at, &p->th, sizeof(p->th)))
		return false;
	p->key.client_port = p->th.source;
	p->key.own_port = p->th.dest;
	return true;
}

static __always_inline void passing_read_sender(struct __sk_buff *skb, struct passing_packet *p)
{
	lb_mac macs[2] = {};

	bpf_skb_load_bytes(skb, 0, macs, sizeof(macs));
	p->to = lb_mac_word_of(macs[0]);
	p->from = lb_mac_word_of(macs[1]);
	p->peer = passing_slot_of(p->from);
}

/* Whether a peer's program has sent the packet. Its hop limit is then one of lb/passing.h. */
static __always_inline bool passing_is_passed(const struct passing_packet *p)
{
	return p->peer != PASSING_NOBODY && p->ip.hop_limit & LB_PASSING_MARK;
}

/* Whether the packet may be from a peer although it is not passed: see L1 and L5. */
static __always_inline bool passing_is_doubtful(const struct passing_packet *p)
{
	const __u8 code = p->ip.hop_limit & (LB_PASSING_MARK | LB_PASSING_COUNT);

	return p->peer == PASSING_NOBODY ? code == (LB_PASSING_MARK | LB_PASSING_FIRST)
					 : !passing_is_passed(p);
}

#endif
