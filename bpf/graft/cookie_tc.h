/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The parts of graft/cookie.h that only TC has: resets, and packets that turn into bare ACKs. */
#ifndef LB_BPF_GRAFT_COOKIE_TC_H
#define LB_BPF_GRAFT_COOKIE_TC_H

#include <lb/catch_up.h>

#include "graft/cookie.h"
#include "graft/joined.h"
#include "nat/tcp_header.h"

/*
 * Lets a copy of the packet follow as a bare ACK, with what cookie_avoid() has held back. The
 * backend's next bytes may wait for it (Nagle's algorithm).
 */
static __always_inline void cookie_follow_up(struct __sk_buff *skb)
{
	graft_clone_as(skb, COOKIE_COPY);
}

/*
 * Turns the packet into the bare ACK that its sender would send next. Returns 0, or a negative
 * number on failure. Not static: the verifier checks it once.
 */
__noinline int cookie_strip(struct __sk_buff *skb, struct packet *p)
{
	struct tcphdr *th;
	__u32 at;

	if (!p)
		return -1;
	th = &p->f.th;
	th->seq = bpf_htonl(bpf_ntohl(th->seq) + p->payload + th->fin);
	th->fin = th->psh = th->urg = 0;
	p->payload = 0;
	if (p->ipv6)
		p->ip_len = sizeof(p->f.ip6); /* see graft_is_jumbo() */
	at = ETH_HLEN + p->ip_len;
	/* Only a change of length drops a CHECKSUM_COMPLETE, and a bare FIN would keep its own. */
	if (bpf_skb_change_tail(skb, at + p->tcp_len + 1, 0) ||
	    bpf_skb_change_tail(skb, at + p->tcp_len, 0) || joined_write_headers(skb, p, 0, 0))
		return -1;
	return (int)bpf_skb_load_bytes(skb, at, th, sizeof(*th)); /* for its checksum */
}

/* A reset that answers a probe gets the number that the client's own packet would have earned. */
static __always_inline void cookie_on_backend(struct packet *p, struct lb_graft *g)
{
	struct lb_graft_leg *client = &g->leg[0], *backend = &g->leg[1];
	struct tcphdr *th = &p->f.th;

	if (!th->rst) {
		if (backend->flags & LB_GRAFT_HEADER_RESET)
			__sync_fetch_and_and(&backend->flags, ~LB_GRAFT_HEADER_RESET);
	} else if (!graft_set_flag(backend, LB_GRAFT_HEADER_RESET) &&
		   bpf_ntohl(th->seq) == cookie_probe_ack(g)) {
		graft_change32(p, &th->seq, bpf_htonl(client->ack_max + client->ack_shift));
	}
}

/* Whether this host cannot learn where the streams are, so that no number is a guess. */
static __always_inline bool cookie_lacks_streams(const struct packet *p)
{
	struct lb_nat_side *s = p->stale ? nat_side_of(p->entry) : NULL;

	return s && LB_GRAFT_NOTE(s)->heard[1].flags & LB_HEARD_ELSEWHERE;
}

/*
 * Prepares a packet of a flow with a header, before it is counted. False: it must be dropped. Not
 * static: the verifier checks it once.
 */
__noinline int cookie_admits(struct __sk_buff *skb, struct packet *p, struct lb_graft *g)
{
	if (!p || !g)
		return false;
	if (p->leg)
		cookie_on_backend(p, g);
	if (!cookie_concerns(p))
		return true;
	if (!(g->leg[1].flags & LB_GRAFT_GUARDED)) {
		/* An earlier version has begun this flow. */
		const struct lb_nat_side *s = nat_side_of(p->entry);

		if (!s)
			return false;
		nat_header_guard(g, s);
	}
	if (cookie_is_guess(p, g) && !cookie_lacks_streams(p))
		return false;
	if (skb->tc_index == COOKIE_COPY)
		skb->tc_index = 0;
	else if (!(g->leg[1].flags & LB_GRAFT_HEADER_RESET) || !cookie_has_content(p))
		return true;
	return !cookie_strip(skb, p);
}

#endif
