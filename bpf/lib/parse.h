/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The packet parser of all programs: finds out whether an IP packet carries TCP, and where the TCP
 * header begins.
 *
 * Contract: the parser only reads, and only bytes that are there. A packet whose headers contradict
 * each other is PARSED_OTHER. Lengths are in bytes.
 *
 * Only the first fragment of a fragmented packet has ports, so only that one counts as TCP. The
 * receiver cannot use the other fragments without it.
 */
#ifndef LB_BPF_LIB_PARSE_H
#define LB_BPF_LIB_PARSE_H

#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>

#include <bpf/bpf_endian.h>

#include "lib/hook.h"

#define PARSE_EXTENSIONS     8 /* IPv6 extension headers that are skipped at most */
#define PARSE_EXTENSIONS_LEN (PARSE_EXTENSIONS * 256 * 8)
#define PARSE_IPV4_OFFSET    0x1fff /* the fragment's offset in iphdr.frag_off */
#define PARSE_IPV4_MORE      0x2000 /* in iphdr.frag_off: more fragments follow */
#define PARSE_IPV6_OFFSET    0xfff8 /* the fragment's offset in the IPv6 fragment header */

enum parsed {
	PARSED_OTHER,
	PARSED_SHORT, /* the linear part of the packet ends before the headers do */
	PARSED_ICMP,
	PARSED_TCP,
	PARSED_SYN, /* TCP that opens a connection */
};

/* Sets *len to the length of the IPv4 header with its options. */
static __always_inline int parse_ipv4(const struct iphdr *ip, __u32 *len)
{
	*len = ip->ihl * 4;
	if (ip->version != 4 || *len < sizeof(*ip))
		return PARSED_OTHER;
	if (ip->protocol == IPPROTO_ICMP)
		return PARSED_ICMP;
	if (ip->protocol != IPPROTO_TCP || (ip->frag_off & bpf_htons(PARSE_IPV4_OFFSET)))
		return PARSED_OTHER;
	return PARSED_TCP;
}

static __always_inline bool parse_is_extension(__u32 next)
{
	return next == IPPROTO_HOPOPTS || next == IPPROTO_ROUTING || next == IPPROTO_DSTOPTS ||
	       next == IPPROTO_FRAGMENT || next == IPPROTO_AH;
}

/*
 * Returns the length of the IPv6 extension headers that begin <at> bytes into the packet with one
 * of type <next>. 0: no TCP header follows them. The function is not static, so that the verifier
 * checks it once instead of once for every path to a call.
 */
__noinline int parse_extensions(struct hook_context *ctx, __u32 at, __u32 next)
{
	__u32 len = 0;

	for (int i = 0; i < PARSE_EXTENSIONS && parse_is_extension(next); i++) {
		struct {
			__u8 next, len;
			__be16 offset; /* only in a fragment header */
		} ext;

		if (hook_load(ctx, at + len, &ext, sizeof(ext)))
			return 0;
		if (next == IPPROTO_FRAGMENT && (ext.offset & bpf_htons(PARSE_IPV6_OFFSET)))
			return 0;
		if (next == IPPROTO_FRAGMENT)
			len += 8;
		else if (next == IPPROTO_AH)
			len += (ext.len + 2) * 4;
		else
			len += (ext.len + 1) * 8;
		next = ext.next;
	}
	return next == IPPROTO_TCP ? len : 0;
}

/*
 * <ip> lies <at> bytes into the packet. Sets *len to the length of the IPv6 header with its
 * extensions.
 */
static __always_inline int parse_ipv6(struct hook_context *ctx, __u32 at, const struct ipv6hdr *ip,
				      __u32 *len)
{
	__u32 extensions;

	*len = sizeof(*ip);
	if (ip->version != 6)
		return PARSED_OTHER;
	if (ip->nexthdr == IPPROTO_TCP)
		return PARSED_TCP;
	if (ip->nexthdr == IPPROTO_ICMPV6)
		return PARSED_ICMP;
	if (!parse_is_extension(ip->nexthdr))
		return PARSED_OTHER;
	extensions = parse_extensions(ctx, at + sizeof(*ip), ip->nexthdr);
	/* The verifier knows no bounds of a function's return value, so the value is checked
	 * here. */
	if (!extensions || extensions > PARSE_EXTENSIONS_LEN)
		return PARSED_OTHER;
	*len += extensions;
	return PARSED_TCP;
}

#endif
