/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * What all programs that forward packets of grafts share: which pair a packet belongs to, and how
 * its rewritten headers get back into the packet.
 */
#ifndef LB_BPF_GRAFT_REWRITE_H
#define LB_BPF_GRAFT_REWRITE_H

#include "graft.bpf.h"

#define HOP_LIMIT 64 /* what a socket sends with */

/* Finds the pair and the leg that a packet belongs to. NULL: the packet belongs to no graft. */
static __always_inline struct lb_graft *graft_find_pair(struct packet *p)
{
	const __u32 *index;

	if (p->ipv6) {
		struct lb_graft_v6 key = {.sport = p->f.th.source, .dport = p->f.th.dest};

		__builtin_memcpy(key.saddr, &p->f.ip6.saddr, 16);
		__builtin_memcpy(key.daddr, &p->f.ip6.daddr, 16);
		index = bpf_map_lookup_elem(&lb_graft_v6, &key);
		/* Keeps clang from merging both look-ups: the kernel inlines a look-up only when
		 * it is in one known table. */
		asm volatile("");
	} else {
		struct lb_graft_v4 key = {p->f.ip4.saddr, p->f.ip4.daddr, p->f.th.source,
					  p->f.th.dest};

		index = bpf_map_lookup_elem(&lb_graft_v4, &key);
	}
	if (index)
		p->pair = *index >> 1;
	return graft_pair_of(index, &p->leg);
}

/* Whether both peers have closed in good order, or one of them has reset the flow. */
static __always_inline bool graft_has_ended(const struct lb_graft *g)
{
	__u32 a = g->leg[0].flags, b = g->leg[1].flags;

	return (a & b & LB_GRAFT_FIN_ACKED) || ((a | b) & LB_GRAFT_RST);
}

/* Sets flag <f> of <leg>. True when it was not set before; only one CPU gets that answer. */
static __always_inline bool graft_set_flag(struct lb_graft_leg *leg, __u32 f)
{
	return !(leg->flags & f) && !(__sync_fetch_and_or(&leg->flags, f) & f);
}

/*
 * Writes the IPv6 and TCP headers back into the packet. Returns 0, or a negative number on failure.
 */
static __always_inline int graft_store_v6(struct __sk_buff *skb, const struct packet *p)
{
	const struct ipv6hdr *ip = &p->f.ip6;
	__u32 len = graft_tcp_len(p);

	if (p->ip_len == sizeof(*ip))
		return bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip) + len, 0);
	if (len < sizeof(struct tcphdr)) /* never, but the verifier must see that it is not 0 */
		return -1;
	return bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip), 0)
		       ?: bpf_skb_store_bytes(skb, ETH_HLEN + p->ip_len, &p->f.th, len, 0);
}

/*
 * The hop limit with which a packet leaves by <leg>. This host was the sender's destination, so
 * what is left need not be enough for the way to the other peer.
 */
static __always_inline __u8 graft_hop_limit(const struct lb_graft_leg *leg, __u8 left)
{
	if (!leg->ifindex)
		return left;
	return (left > HOP_LIMIT ? left : HOP_LIMIT) - 1;
}

/*
 * Writes the rewritten headers and updates the checksums. The addresses are updated as a part of
 * the pseudo header and the TCP header is not, so that CHECKSUM_PARTIAL and GSO packets come out
 * right too.
 */
static __always_inline int graft_write_headers(struct __sk_buff *skb, struct packet *p,
					       const struct lb_graft_leg *leg)
{
	__u32 check = ETH_HLEN + p->ip_len + __builtin_offsetof(struct tcphdr, check);
	__u64 addresses = 0, hops;
	__u8 limit;
	int r;

	if (p->ipv6) {
		struct ipv6hdr *ip = &p->f.ip6;
		__be32 *from = ip->saddr.in6_u.u6_addr32, *to = ip->daddr.in6_u.u6_addr32;

		for (int i = 0; i < 4; i++) {
			addresses += graft_sum_diff(from[i], leg->saddr[i]);
			addresses += graft_sum_diff(to[i], leg->daddr[i]);
			from[i] = leg->saddr[i];
			to[i] = leg->daddr[i];
		}
		addresses = graft_fold(addresses);
		limit = graft_hop_limit(leg, ip->hop_limit);
		hops = graft_fold(graft_sum_diff(bpf_htons(ip->hop_limit), bpf_htons(limit)));
		ip->hop_limit = limit;
		r = graft_store_v6(skb, p);
	} else {
		struct iphdr *ip = &p->f.ip4;

		addresses = graft_fold(graft_sum_diff(ip->saddr, leg->saddr[0]) +
				       graft_sum_diff(ip->daddr, leg->daddr[0]));
		ip->saddr = leg->saddr[0];
		ip->daddr = leg->daddr[0];
		limit = graft_hop_limit(leg, ip->ttl);
		hops = graft_sum_diff(bpf_htons(ip->ttl << 8), bpf_htons(limit << 8));
		ip->ttl = limit;
		ip->check = ~graft_fold((__u16)~ip->check + addresses + hops);
		r = bpf_skb_store_bytes(skb, ETH_HLEN, ip, sizeof(*ip) + graft_tcp_len(p), 0);
	}
	if (r)
		return r;
	r = bpf_l4_csum_replace(skb, check, 0, addresses, BPF_F_PSEUDO_HDR);
	/* IPv6 has no header checksum that balances the new addresses and the hop limit. With
	 * CHECKSUM_COMPLETE the call above changed skb->csum as if it had one, which is corrected
	 * here. BPF_F_IPV6 of 6.16 avoids that, but older kernels do not know the flag. */
	if (p->ipv6)
		bpf_csum_update(skb, addresses + hops);
	return r ?: bpf_l4_csum_replace(skb, check, 0, graft_fold(p->diff), 0);
}

#endif
