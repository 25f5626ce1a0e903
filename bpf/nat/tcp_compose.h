/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Packets that tc_nat makes from what a flow remembers of its client's SYN. A program cannot
 * allocate a packet, so it overwrites the one that made it run. nat_compose_..() write the TCP
 * header to nat_scratch.p and the addresses to nat_scratch.leg; nat_overwrite() does the rest.
 */
#ifndef LB_BPF_NAT_TCP_COMPOSE_H
#define LB_BPF_NAT_TCP_COMPOSE_H

#include "graft/send.h"
#include "nat/tcp_options.h"

/* Begins a segment without flags, options and payload. */
static __always_inline void nat_compose_empty(struct packet *p)
{
	__builtin_memset(&p->f, 0, sizeof(p->f));
	p->tcp_len = sizeof(p->f.th);
	p->payload = 0;
	p->diff = 0;
}

static __always_inline void nat_compose_syn(struct packet *p, const struct lb_nat_side *s,
					    __u32 seq, __u32 tsval)
{
	struct tcphdr *th = &p->f.th;
	__u32 at = s->ts_at;

	nat_compose_empty(p);
	__builtin_memcpy(p->f.opt, s->options, sizeof(s->options));
	if (at && at <= OPT_MAX - 4) {
		/* The compiler checks another register than it uses, but the verifier needs bounds
		 * of this one. */
		asm volatile("" : "+r"(at));
		at &= 63;
		p->f.opt[at] = (__u8)(tsval >> 24);
		p->f.opt[at + 1] = (__u8)(tsval >> 16);
		p->f.opt[at + 2] = (__u8)(tsval >> 8);
		p->f.opt[at + 3] = (__u8)tsval;
	}
	tcp_flag_word(th) = TCP_FLAG_SYN | bpf_htonl((__u32)s->ecn << NAT_ECN_SHIFT);
	th->seq = bpf_htonl(seq);
	th->window = s->window;
	p->tcp_len += s->option_len;
}

/* Composes the SYN to the backend that the flow has just moved to. <tsval> is our clock. */
static __always_inline void nat_compose_next(struct nat_scratch *r, struct lb_graft *g,
					     struct lb_nat_side *s, __u32 tsval)
{
	struct lb_graft_leg *leg = &g->leg[0];

	/* The client must get back the timestamp that it has sent: it refuses a later one
	 * (tcp_rcv_synsent_state_process). */
	if (s->ts_at) {
		leg->ts_shift = leg->ts_shift + tsval - s->tsval ?: 1;
		s->tsval = tsval;
	}
	nat_compose_syn(&r->p, s, s->isn + leg->seq_shift, tsval);
	r->leg = *leg;
}

/* Composes the client's own SYN to this host once more. */
static __always_inline void nat_compose_first(struct nat_scratch *r, const struct lb_graft *g,
					      const struct lb_nat_side *s)
{
	const struct lb_graft_leg *back = &g->leg[1];

	nat_compose_syn(&r->p, s, s->isn, s->tsval - g->leg[0].ts_shift);
	for (int i = 0; i < 4; i++) {
		r->leg.saddr[i] = back->daddr[i];
		r->leg.daddr[i] = back->saddr[i];
	}
	r->leg.sport = back->dport;
	r->leg.dport = back->sport;
	r->leg.fixed = back->fixed;
	r->leg.ifindex = 0;
}

/* Composes the RST that answers the ACK in r->p. <back> is the leg that leads to its sender. */
static __always_inline void nat_compose_reset(struct nat_scratch *r,
					      const struct lb_graft_leg *back)
{
	struct tcphdr *th = &r->p.f.th;
	__be32 ack = th->ack_seq;

	nat_compose_empty(&r->p);
	th->seq = ack;
	th->rst = 1;
	r->leg = *back;
}

/* Fills in the IP header. Returns the sum of TCP's pseudo header. */
static __always_inline __u16 nat_fill_ip(struct packet *p, const struct lb_graft_leg *leg)
{
	__u32 len = p->tcp_len + p->payload;
	__u64 sum = (__u64)bpf_htonl(len) + bpf_htonl(IPPROTO_TCP);
	struct ipv6hdr *ip6 = &p->f.ip6;
	struct iphdr *ip = &p->f.ip4;

	if (p->ipv6) {
		ip6->version = 6;
		ip6->payload_len = bpf_htons((__u16)len);
		ip6->nexthdr = IPPROTO_TCP;
		ip6->hop_limit = HOP_LIMIT;
		for (int i = 0; i < 4; i++) {
			ip6->saddr.in6_u.u6_addr32[i] = leg->saddr[i];
			ip6->daddr.in6_u.u6_addr32[i] = leg->daddr[i];
		}
		return checksum_fold(sum +
				     (__u32)bpf_csum_diff(NULL, 0, (__be32 *)&ip6->saddr, 32, 0));
	}
	ip->version = 4;
	ip->ihl = 5;
	ip->tot_len = bpf_htons((__u16)(IP_HDR_MIN + len));
	ip->frag_off = bpf_htons(0x4000); /* do not fragment */
	ip->ttl = HOP_LIMIT;
	ip->protocol = IPPROTO_TCP;
	ip->saddr = leg->saddr[0];
	ip->daddr = leg->daddr[0];
	ip->check = ~checksum_fold((__u32)bpf_csum_diff(NULL, 0, (__be32 *)ip, sizeof(*ip), 0));
	return checksum_fold(sum + ip->saddr + ip->daddr);
}

/*
 * Replaces the packet by the headers in <p>, which begin at <ip>. <ip_len> is a constant.
 *
 * The old packet may have left its checksum to the interface (CHECKSUM_PARTIAL), as the resets of
 * this host's IPv6 do. Then the field must hold <pseudo> alone, and a program cannot ask whether
 * that is so. But bpf_l4_csum_replace() changes such a packet only with BPF_F_PSEUDO_HDR: in any
 * other packet the two calls cancel each other.
 */
static __always_inline int nat_store(struct __sk_buff *skb, const struct packet *p, const void *ip,
				     __u32 ip_len, __u16 pseudo)
{
	__u32 check = ETH_HLEN + ip_len + __builtin_offsetof(struct tcphdr, check);
	__u16 diff = checksum_fold((__u64)pseudo + (__u16)~p->f.th.check);

	if (bpf_skb_change_tail(skb, ETH_HLEN + ip_len + TCP_HDR_MAX, 0) ||
	    bpf_skb_store_bytes(skb, ETH_HLEN, ip, ip_len + TCP_HDR_MAX, BPF_F_RECOMPUTE_CSUM) ||
	    bpf_skb_change_tail(skb, ETH_HLEN + ip_len + p->tcp_len + p->payload, 0) ||
	    bpf_l4_csum_replace(skb, check, 0, diff, BPF_F_PSEUDO_HDR))
		return -1;
	bpf_csum_update(skb, diff); /* the first call took it from a CHECKSUM_COMPLETE */
	return (int)bpf_l4_csum_replace(skb, check, 0, (__u16)~diff, 0);
}

/*
 * Turns the packet into the one that was composed. It ends with room for p.payload bytes, whose
 * sum is p.diff. Returns 0, or a negative number on failure. Not static, so that the verifier
 * checks it once.
 */
__noinline int nat_overwrite(struct __sk_buff *skb, struct nat_scratch *r)
{
	struct packet *p;
	struct tcphdr *th;
	__u16 pseudo;

	if (!r || !graft_remove_tag(skb))
		return -1;
	p = &r->p;
	th = &p->f.th;
	p->ipv6 = r->leg.fixed & LB_GRAFT_IPV6;
	pseudo = nat_fill_ip(p, &r->leg);
	th->source = r->leg.sport;
	th->dest = r->leg.dport;
	th->doff = p->tcp_len / 4;
	/* What is behind the options is zero and adds nothing. */
	th->check = ~checksum_fold(
		p->diff + (__u32)bpf_csum_diff(NULL, 0, (__be32 *)th, TCP_HDR_MAX, pseudo));
	return p->ipv6 ? nat_store(skb, p, &p->f.ip6, sizeof(p->f.ip6), pseudo)
		       : nat_store(skb, p, &p->f.ip4, sizeof(p->f.ip4), pseudo);
}

/* Sends the packet that was composed. Returns the program's verdict. */
static __always_inline int nat_send_composed(struct __sk_buff *skb, struct nat_scratch *r)
{
	if (nat_overwrite(skb, r))
		return graft_fail();
	graft_count(LB_GRAFT_COUNT_FORWARDED);
	return graft_send(skb, &r->leg);
}

#endif
