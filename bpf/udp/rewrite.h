/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Gives the headers in a struct udp_packet what a socket of this host would send. At any hook. */
#ifndef LB_BPF_UDP_REWRITE_H
#define LB_BPF_UDP_REWRITE_H

#include "udp/read.h"

/* What the changes add to the sums of 16-bit words. */
struct udp_change {
	__u16 addresses, ports;
	__u16 ip; /* the whole IP header; 0 for IPv4, whose checksum balances it */
};

static __always_inline void udp_rewrite_ipv4(struct udp_packet *p, const struct lb_udp_key *to,
					     __u8 hop_limit, struct udp_change *ret)
{
	struct iphdr *ip = &p->ip4;

	ret->addresses = checksum_fold(checksum_diff(ip->saddr, to->own[3]) +
				       checksum_diff(ip->daddr, to->peer[3]));
	ip->saddr = to->own[3];
	ip->daddr = to->peer[3];
	ip->ttl = hop_limit;
	/* Clients choose their IDs alone. Under our address, their fragments could get mixed. */
	ip->frag_off = bpf_htons(UDP_DONT_FRAGMENT);
	ip->check = 0;
	ip->check = ~udp_sum_of_ipv4(ip);
}

static __always_inline void udp_rewrite_ipv6(struct udp_packet *p, const struct lb_udp_key *to,
					     __u8 hop_limit, struct udp_change *ret)
{
	const __be32 label = bpf_htonl(0xfffff);
	__be32 *words = (__be32 *)&p->ip6, was[2] = {words[0], words[1]};
	__be32 *source = p->ip6.saddr.in6_u.u6_addr32, *dest = p->ip6.daddr.in6_u.u6_addr32;
	__u64 addresses = 0;

	for (int i = 0; i < 4; i++) {
		addresses += checksum_diff(source[i], to->own[i]);
		addresses += checksum_diff(dest[i], to->peer[i]);
		source[i] = to->own[i];
		dest[i] = to->peer[i];
	}
	p->ip6.hop_limit = hop_limit;
	words[0] = (words[0] & ~label) | ((__be32)lb_hash_mix(p->hash) & label);
	ret->addresses = checksum_fold(addresses);
	ret->ip = checksum_fold(addresses + checksum_diff(was[0], words[0]) +
				checksum_diff(was[1], words[1]));
}

/* Addresses <p> to the peer of <to>. UDP's checksum is left to the caller, who knows the hook. */
static __always_inline struct udp_change udp_rewrite(struct udp_packet *p,
						     const struct lb_udp_key *to, __u8 hop_limit)
{
	struct udp_change change = {};

	if (p->ipv6)
		udp_rewrite_ipv6(p, to, hop_limit, &change);
	else
		udp_rewrite_ipv4(p, to, hop_limit, &change);
	change.ports = checksum_fold(checksum_diff(p->uh.source, to->own_port) +
				     checksum_diff(p->uh.dest, to->peer_port));
	p->uh.source = to->own_port;
	p->uh.dest = to->peer_port;
	return change;
}

#endif
