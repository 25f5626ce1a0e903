/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Copies the headers of an ordinary TCP segment between a frame at XDP and a struct packet. */
#ifndef LB_BPF_XDP_SEGMENT_H
#define LB_BPF_XDP_SEGMENT_H

#include "graft/options.h"
#include "graft/packet.h"
#include "xdp/frame.h"

static __always_inline __u32 xdp_ip_len(bool ipv6)
{
	return ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr);
}

/* The IP header in <p>, which the TCP header follows. */
static __always_inline __u32 *xdp_words_of(struct packet *p, bool ipv6)
{
	return ipv6 ? (__u32 *)&p->f.ip6 : (__u32 *)&p->f.ip4;
}

/* The length of the IP packet; 0: it has options, extensions or fragments, or is no TCP. */
static __always_inline __u32 xdp_total_of(const struct packet *p, bool ipv6)
{
	const struct ipv6hdr *ip6 = &p->f.ip6;
	const struct iphdr *ip4 = &p->f.ip4;

	if (ipv6)
		return ip6->version == 6 && ip6->nexthdr == IPPROTO_TCP
			       ? bpf_ntohs(ip6->payload_len) + sizeof(*ip6)
			       : 0;
	if (ip4->version != 4 || ip4->ihl != IP_HDR_MIN / 4 || ip4->protocol != IPPROTO_TCP ||
	    ip4->frag_off & bpf_htons(IP_MF_OFFSET))
		return 0;
	return bpf_ntohs(ip4->tot_len);
}

/* Fills in <p>, but for its window, entry and leg. False: the packet is unusual or damaged. */
static __always_inline bool xdp_read_segment(const struct xdp_md *ctx, bool ipv6, struct packet *p)
{
	const __u32 *ip = xdp_ip_of(ctx);
	const void *end = xdp_end_of(ctx);
	const __u32 fixed = (xdp_ip_len(ipv6) + sizeof(struct tcphdr)) / 4;
	__u32 *to = xdp_words_of(p, ipv6), total, options;

	if ((const void *)(ip + fixed) > end)
		return false;
	for (__u32 i = 0; i < fixed; i++)
		to[i] = ip[i];
	total = xdp_total_of(p, ipv6);
	p->ipv6 = ipv6;
	p->ip_len = xdp_ip_len(ipv6);
	p->tcp_len = p->f.th.doff * 4;
	if (p->tcp_len < sizeof(struct tcphdr) || p->ip_len + p->tcp_len > total ||
	    total > (__u64)(end - (const void *)ip))
		return false;
	p->payload = total - p->ip_len - p->tcp_len;
	options = (p->tcp_len - sizeof(struct tcphdr)) / 4;
	for (__u32 i = 0; i < OPT_MAX / 4; i++) {
		if (i >= options || (const void *)(ip + fixed + i + 1) > end)
			break;
		to[fixed + i] = ip[fixed + i];
	}
	return true;
}

static __always_inline void xdp_write_segment(const struct xdp_md *ctx, bool ipv6, struct packet *p)
{
	__u32 *ip = xdp_ip_of(ctx);
	const void *end = xdp_end_of(ctx);
	const __u32 fixed = (xdp_ip_len(ipv6) + sizeof(struct tcphdr)) / 4;
	__u32 *from = xdp_words_of(p, ipv6), options = (p->tcp_len - sizeof(struct tcphdr)) / 4;

	if ((void *)(ip + fixed) > end)
		return;
	for (__u32 i = 0; i < fixed; i++)
		ip[i] = from[i];
	for (__u32 i = 0; i < OPT_MAX / 4; i++) {
		if (i >= options || (void *)(ip + fixed + i + 1) > end)
			break;
		ip[fixed + i] = from[fixed + i];
	}
}

/*
 * Whether the checksum may be only the sum of the pseudo header. A sender on this machine leaves
 * the rest to its card, and XDP is not told. One finished checksum in 65536 looks the same.
 */
static __always_inline bool xdp_sum_is_unfinished(const struct packet *p)
{
	__u64 sum = (__u64)bpf_htons(IPPROTO_TCP) + bpf_htons((__u16)(p->tcp_len + p->payload));

	if (!p->ipv6)
		sum += (__u64)p->f.ip4.saddr + p->f.ip4.daddr;
	for (int i = 0; p->ipv6 && i < 4; i++)
		sum += (__u64)p->f.ip6.saddr.in6_u.u6_addr32[i] + p->f.ip6.daddr.in6_u.u6_addr32[i];
	return checksum_fold(sum) == p->f.th.check;
}

#endif
