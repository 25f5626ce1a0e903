/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Reads the headers of a datagram, at any hook. Nothing here changes the packet. */
#ifndef LB_BPF_UDP_READ_H
#define LB_BPF_UDP_READ_H

#include <linux/udp.h>

#include <lb/udp.h>

#include "lib/checksum.h"
#include "lib/parse.h"

#define UDP_DONT_FRAGMENT 0x4000 /* in iphdr.frag_off */
#define UDP_FRAME_MIN     60u    /* a shorter frame is padded */

struct udp_packet {
	struct lb_udp_key key;
	/* The headers of both families end where UDP begins. */
	union {
		struct ipv6hdr ip6;
		struct {
			__u8 before[sizeof(struct ipv6hdr) - sizeof(struct iphdr)];
			struct iphdr ip4;
		};
	};
	struct udphdr uh;
	__u64 hash;  /* lb_udp_hash() of <key>; the caller sets it */
	__u32 bytes; /* of payload */
	__u32 count; /* of datagrams in the packet */
	__u32 size;  /* of the payload of the largest one */
	bool ipv6;
};

static __always_inline __u32 udp_ip_len(const struct udp_packet *p)
{
	return p->ipv6 ? sizeof(p->ip6) : sizeof(p->ip4);
}

static __always_inline __u16 udp_sum_of_ipv4(const struct iphdr *ip)
{
	__u64 sum = 0;

	for (__u32 i = 0; i < sizeof(*ip) / 2; i++)
		sum += ((const __u16 *)ip)[i];
	return checksum_fold(sum);
}

static __always_inline bool udp_parse_ipv4(struct udp_packet *p)
{
	struct iphdr *ip = &p->ip4;

	if (ip->version != 4 || ip->ihl != sizeof(*ip) / 4 || ip->protocol != IPPROTO_UDP ||
	    ip->frag_off & bpf_htons(PARSE_IPV4_MORE | PARSE_IPV4_OFFSET) ||
	    bpf_ntohs(ip->tot_len) != sizeof(*ip) + bpf_ntohs(p->uh.len) ||
	    udp_sum_of_ipv4(ip) != 0xffff)
		return false;
	lb_ip_map(p->key.peer, ip->saddr);
	lb_ip_map(p->key.own, ip->daddr);
	return true;
}

static __always_inline bool udp_parse_ipv6(struct udp_packet *p)
{
	struct ipv6hdr *ip = &p->ip6;

	if (ip->version != 6 || ip->nexthdr != IPPROTO_UDP || ip->payload_len != p->uh.len ||
	    !p->uh.check)
		return false;
	for (int i = 0; i < 4; i++) {
		p->key.peer[i] = ip->saddr.in6_u.u6_addr32[i];
		p->key.own[i] = ip->daddr.in6_u.u6_addr32[i];
	}
	/* It would have the key of an IPv4 flow. */
	return !lb_ip_is_mapped(p->key.peer);
}

/*
 * Fills in <p> as one datagram, from its headers and the <length> of its frame. False: it is
 * unusual or damaged, and for the stack.
 */
static __always_inline bool udp_parse(struct udp_packet *p, bool ipv6, __u32 length)
{
	__u32 frame;

	p->ipv6 = ipv6;
	if (!(ipv6 ? udp_parse_ipv6(p) : udp_parse_ipv4(p)) || bpf_ntohs(p->uh.len) < sizeof(p->uh))
		return false;
	frame = ETH_HLEN + udp_ip_len(p) + bpf_ntohs(p->uh.len);
	if (length != frame && (length < frame || length > UDP_FRAME_MIN))
		return false;
	p->key.peer_port = p->uh.source;
	p->key.own_port = p->uh.dest;
	p->bytes = p->size = bpf_ntohs(p->uh.len) - sizeof(p->uh);
	p->count = 1;
	return true;
}

/* Copies the headers into the zeroed <p>, and calls udp_parse(). */
static __always_inline bool udp_read(struct hook_context *ctx, bool ipv6, struct udp_packet *p)
{
	if (ipv6)
		return !hook_load(ctx, ETH_HLEN, &p->ip6, sizeof(p->ip6) + sizeof(p->uh)) &&
		       udp_parse(p, true, hook_length(ctx));
	return !hook_load(ctx, ETH_HLEN, &p->ip4, sizeof(p->ip4) + sizeof(p->uh)) &&
	       udp_parse(p, false, hook_length(ctx));
}

/* Whether the checksum field has only the sum of the pseudo header, for the whole packet. */
static __always_inline bool udp_has_pseudo_sum(const struct udp_packet *p)
{
	__u64 sum = (__u64)bpf_htons(IPPROTO_UDP) + p->uh.len;

	for (int i = 0; i < 4; i++)
		if (p->ipv6 || i == 3)
			sum += (__u64)p->key.peer[i] + p->key.own[i];
	return checksum_fold(sum) == p->uh.check;
}

#endif
