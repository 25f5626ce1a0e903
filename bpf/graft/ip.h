/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Rewrites the IP header in a struct packet, at any hook. */
#ifndef LB_BPF_GRAFT_IP_H
#define LB_BPF_GRAFT_IP_H

#include "graft/packet.h"

#define HOP_LIMIT 64 /* what a socket sends with */

/* What the changes add to the sums of 16-bit words. */
struct graft_ip_change {
	__u16 addresses, hop_limit;
};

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

static __always_inline struct graft_ip_change graft_rewrite_ipv4(struct iphdr *ip,
								 const struct lb_graft_leg *leg)
{
	__u8 limit = graft_hop_limit(leg, ip->ttl);
	__u64 hops = checksum_diff(bpf_htons(ip->ttl << 8), bpf_htons(limit << 8));
	__u16 addresses = checksum_fold(checksum_diff(ip->saddr, leg->saddr[0]) +
					checksum_diff(ip->daddr, leg->daddr[0]));

	ip->saddr = leg->saddr[0];
	ip->daddr = leg->daddr[0];
	ip->ttl = limit;
	ip->check = checksum_update(ip->check, addresses + hops);
	return (struct graft_ip_change){.addresses = addresses};
}

static __always_inline struct graft_ip_change graft_rewrite_ipv6(struct ipv6hdr *ip,
								 const struct lb_graft_leg *leg)
{
	__be32 *from = ip->saddr.in6_u.u6_addr32, *to = ip->daddr.in6_u.u6_addr32;
	__u8 limit = graft_hop_limit(leg, ip->hop_limit);
	__u64 addresses = 0, hops = checksum_diff(bpf_htons(ip->hop_limit), bpf_htons(limit));

	for (int i = 0; i < 4; i++) {
		addresses += checksum_diff(from[i], leg->saddr[i]);
		addresses += checksum_diff(to[i], leg->daddr[i]);
		from[i] = leg->saddr[i];
		to[i] = leg->daddr[i];
	}
	ip->hop_limit = limit;
	return (struct graft_ip_change){checksum_fold(addresses), checksum_fold(hops)};
}

#endif
