/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Reads the headers of a packet at TC. These functions never change a packet, and they ignore one
 * that is shorter than its headers say.
 */
#ifndef LB_BPF_GRAFT_READ_H
#define LB_BPF_GRAFT_READ_H

#include <lb/graft.h>

#include "graft/packet.h"

/*
 * Copies <n> bytes from the IP header on; <n> is a constant and a multiple of 4. Nearly always the
 * linear part of the packet has all of them. If a driver left them elsewhere, this costs a call.
 */
static __always_inline bool graft_read_headers(struct __sk_buff *skb, void *to, __u32 n)
{
	const __u8 *ip = (__u8 *)(long)skb->data + ETH_HLEN, *end = (__u8 *)(long)skb->data_end;

	if (ip + n > end)
		return !bpf_skb_load_bytes(skb, ETH_HLEN, to, n);
	for (__u32 i = 0; i < n / 4; i++) /* memcpy would go byte by byte */
		((__u32 *)to)[i] = ((const __u32 *)ip)[i];
	return true;
}

static __always_inline int graft_read_ipv4(struct __sk_buff *skb, struct packet *p)
{
	struct iphdr *ip = &p->f.ip4;
	int ret;

	/* Reads the TCP header in one go too: most packets have one, and no IP options. */
	p->whole = graft_read_headers(skb, ip, sizeof(*ip) + sizeof(p->f.th));
	if (!p->whole && !graft_read_headers(skb, ip, sizeof(*ip)))
		return PARSED_OTHER;
	ret = parse_ipv4(ip, &p->ip_len);
	if (ret != PARSED_TCP)
		return ret;
	p->irregular = p->ip_len != IP_HDR_MIN || (ip->frag_off & bpf_htons(IP_MF_OFFSET));
	return PARSED_TCP;
}

/*
 * Above 64 KB (BIG TCP) the kernel itself puts the length into a header between IPv6 and TCP. It
 * removes that header before it segments the packet (ipv6_gso_segment), so the header may stay.
 */
static __always_inline bool graft_is_jumbo(struct __sk_buff *skb, const struct packet *p)
{
	struct {
		__u8 next, len, option, option_len;
		__be32 bytes;
	} ext;

	return p->f.ip6.nexthdr == IPPROTO_HOPOPTS && !p->f.ip6.payload_len && skb->gso_size &&
	       !bpf_skb_load_bytes(skb, ETH_HLEN + sizeof(p->f.ip6), &ext, sizeof(ext)) &&
	       ext.next == IPPROTO_TCP && !ext.len && ext.option == OPTION_JUMBO;
}

static __always_inline int graft_read_ipv6(struct __sk_buff *skb, struct packet *p)
{
	struct ipv6hdr *ip = &p->f.ip6;
	int ret;

	p->ipv6 = true;
	p->whole = graft_read_headers(skb, ip, sizeof(*ip) + sizeof(p->f.th));
	if (!p->whole && !graft_read_headers(skb, ip, sizeof(*ip)))
		return PARSED_OTHER;
	ret = parse_ipv6(skb, ETH_HLEN, ip, &p->ip_len);
	if (ret == PARSED_TCP && ip->nexthdr != IPPROTO_TCP) {
		p->whole = false;
		p->irregular = !graft_is_jumbo(skb, p);
	}
	return ret;
}

/* PARSED_TCP or PARSED_ICMP when the packet may belong to a graft. */
static __always_inline int graft_read_packet(struct __sk_buff *skb, struct packet *p)
{
	int ret = PARSED_OTHER;

	if (skb->protocol == bpf_htons(ETH_P_IP))
		ret = graft_read_ipv4(skb, p);
	else if (skb->protocol == bpf_htons(ETH_P_IPV6))
		ret = graft_read_ipv6(skb, p);
	if (ret == PARSED_TCP && (p->irregular || !p->whole) &&
	    bpf_skb_load_bytes(skb, ETH_HLEN + p->ip_len, &p->f.th, sizeof(p->f.th)))
		return PARSED_OTHER;
	return ret;
}

/* Nearly all packets have just this option, and it is cheaper to read without a call. */
static __always_inline bool graft_read_timestamps(struct __sk_buff *skb, struct packet *p,
						  __u32 options)
{
	const __u8 *at = (__u8 *)(long)skb->data + ETH_HLEN + sizeof(struct tcphdr);

	if (options != TS_WORDS * 4 || !p->whole || p->irregular)
		return false;
	at += p->ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr);
	if (at + TS_WORDS * 4 > (__u8 *)(long)skb->data_end)
		return false;
	for (__u32 i = 0; i < TS_WORDS; i++)
		((__u32 *)p->f.opt)[i] = ((const __u32 *)at)[i];
	return true;
}

/* Reads the TCP options and the lengths. False when headers and lengths contradict each other. */
static __always_inline bool graft_read_tcp(struct __sk_buff *skb, struct packet *p,
					   const struct lb_graft_leg *leg)
{
	__u32 head = p->f.th.doff * 4, total, options;

	/* A frame may be padded, so its own length counts only where IP gives none. That is above
	 * 64 KB (BIG TCP), where no frame is padded. */
	if (p->ipv6)
		total = p->f.ip6.payload_len ? bpf_ntohs(p->f.ip6.payload_len) + p->ip_len : 0;
	else
		total = bpf_ntohs(p->f.ip4.tot_len);
	if (!total)
		total = skb->len - ETH_HLEN;
	if (head < sizeof(struct tcphdr) || p->ip_len + head > total || total > skb->len - ETH_HLEN)
		return false;
	options = head - sizeof(struct tcphdr);
	if (options && !graft_read_timestamps(skb, p, options)) {
		/* The verifier of 6.1 forgets the bounds of a value that was stored on the stack,
		 * and takes no size that may be 0. So the size gets its bounds just before the
		 * call. Options are whole words. */
		__u32 more = options - 4;

		asm volatile("" : "+r"(more));
		if (more > sizeof(p->f.opt) - 4 ||
		    bpf_skb_load_bytes(skb, ETH_HLEN + p->ip_len + sizeof(struct tcphdr), p->f.opt,
				       more + 4))
			return false;
	}
	p->tcp_len = sizeof(struct tcphdr) + options;
	p->payload = total - p->ip_len - head;
	p->window = graft_window_of(p, leg);
	return true;
}

#endif
