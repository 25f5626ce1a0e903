/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The PROXY header of a flow on the path `nat`: what tc_graft does with the flow's packets until
 * the backend has acknowledged the header. See HEADER in include/lb/nat.h.
 *
 * The header has a fixed position in the stream, so TCP delivers it once however often it is sent.
 * A program has no timer and cannot allocate a packet. So a packet of either peer turns into the
 * header (nat/tcp_header_send.h): when the header is lost, one of them repeats something.
 *
 * Until the header is acknowledged, the client gets nothing from the backend but resets. All other
 * packets acknowledge a number in front of the client's first byte. The backend gets nothing from
 * the client that could take the header's place: it would believe any address there.
 */
#ifndef LB_BPF_NAT_TCP_HEADER_H
#define LB_BPF_NAT_TCP_HEADER_H

#include "graft/tcp.h"

/* Least time between two repetitions. It is below the retransmission timeout of common stacks. */
#define NAT_HEADER_AGAIN_NS 100000000ll
/* After the header has been sent so often, every reset of the backend is believed. */
#define NAT_HEADER_DOUBTS 6u
/* With a window below this, the client may wait for the header's ACK before it sends. */
#define NAT_HEADER_NARROW 1024u

/* What becomes of a packet. */
enum nat_header_verdict {
	NAT_HEADER_FORWARD,
	NAT_HEADER_DROP,
	NAT_HEADER_SEND, /* tc_nat_answer turns it into the header */
};

/* The sequence number behind the header, as the backend counts. */
static __always_inline __u32 nat_header_end(const struct lb_graft *g, const struct lb_nat_side *s)
{
	return s->isn + 1 + g->leg[0].seq_shift;
}

static __always_inline void nat_header_guard(struct lb_graft *g, const struct lb_nat_side *s)
{
	lb_graft_guard_header(g, nat_header_end(g, s) - s->header.len, s->header.backend_first);
}

/* Lets the client know the backend's sequence number <first> as <shown>. */
static __always_inline void nat_show_number(struct lb_graft *g, __u32 first, __u32 shown)
{
	g->leg[1].seq_end = first;
	g->leg[1].seq_shift = shown - first;
	g->leg[0].ack_shift = first - shown;
	g->leg[0].ack_max = shown;
}

/* The client completes its handshake: its bytes move up to make room. Needs LB_NAT_BUSY. */
static __always_inline void nat_header_begin(struct lb_graft *g, struct lb_nat_side *s)
{
	struct lb_graft_leg *backend = &g->leg[1];

	if (!(backend->flags & LB_GRAFT_HEADER_ANY))
		return;
	g->leg[0].seq_shift += s->header.len;
	backend->ack_shift -= s->header.len;
	s->header.sends = s->header.resets = 0;
	s->header.backend_first = backend->seq_end;
	s->header.narrow = backend->edge - backend->ack_max < NAT_HEADER_NARROW;
	nat_header_guard(g, s);
	graft_set_flag(backend, LB_GRAFT_HEADER_PENDING);
}

/* Whether the client has sent <p>. Its acknowledgement cannot move while the header is pending. */
static __always_inline bool nat_header_is_from_client(const struct packet *p,
						      const struct lb_graft *g)
{
	const struct tcphdr *th = &p->f.th;

	return !p->leg && th->ack && !th->syn && !th->rst &&
	       bpf_ntohl(th->ack_seq) == g->leg[0].ack_max;
}

/*
 * Whether the client's packet has something for the backend. What begins beyond the window is not
 * counted (graft_account_data), so an acknowledgement that covers it would not be believed. What
 * begins before the client's first byte would be read as the header.
 */
static __always_inline bool nat_header_has_content(const struct packet *p, const struct lb_graft *g,
						   const struct lb_nat_side *s)
{
	__u32 seq = bpf_ntohl(p->f.th.seq) + g->leg[0].seq_shift;

	return (p->payload || p->f.th.fin) && (__s32)(seq - nat_header_end(g, s)) >= 0 &&
	       (__s32)(seq - g->leg[1].edge) <= 0;
}

static __always_inline bool nat_header_is_due(const struct lb_nat_side *s)
{
	return (__s64)(bpf_ktime_get_ns() - s->sent_ns) >= NAT_HEADER_AGAIN_NS;
}

static __always_inline int nat_header_on_client(const struct packet *p, struct lb_graft *g,
						const struct lb_nat_side *s)
{
	/* The checksum of a packet with a jumbo header lies where that of the header would not. */
	bool fits = !p->ipv6 || p->ip_len == sizeof(p->f.ip6);

	/* A SYN only gets a challenge. */
	if (p->f.th.rst || (p->f.th.syn && !p->f.th.ack))
		return NAT_HEADER_FORWARD;
	/* With another acknowledgement, a SYN cookie would fit a segment behind the header. */
	if (!nat_header_is_from_client(p, g))
		return NAT_HEADER_DROP;
	g->leg[0].last_ns = bpf_ktime_get_coarse_ns();
	if (fits && (!s->header.sends || nat_header_is_due(s)))
		return NAT_HEADER_SEND;
	return nat_header_has_content(p, g, s) ? NAT_HEADER_FORWARD : NAT_HEADER_DROP;
}

/*
 * Whether a reset may only mean that the header is missing. A SYN cookie fits only the first
 * segment of a stream. The backend answers a later one with a reset without ACK, and takes the
 * header all the same. The first packet that is counted for the client is the header.
 */
static __always_inline bool nat_header_doubts(const struct packet *p, const struct lb_graft *g,
					      const struct lb_nat_side *s)
{
	return !p->f.th.ack && g->leg[0].came.packets > 1 && s->header.sends < NAT_HEADER_DOUBTS &&
	       g->leg[1].ack_max + s->header.len == nat_header_end(g, s);
}

/*
 * The backend has the header. An ACK of nothing else is no news to the client, unless that waits
 * for a window. A client that has reset the flow answers it with the reset that the backend missed.
 */
static __always_inline int nat_header_finish(const struct packet *p, struct lb_graft *g,
					     const struct lb_nat_side *s)
{
	const struct tcphdr *th = &p->f.th;

	__sync_fetch_and_and(&g->leg[1].flags, ~LB_GRAFT_HEADER_PENDING);
	if (p->payload || th->fin || bpf_ntohl(th->ack_seq) != nat_header_end(g, s) ||
	    s->header.narrow || s->header.sends > 1 || g->leg[0].flags & LB_GRAFT_RST)
		return NAT_HEADER_FORWARD;
	return NAT_HEADER_DROP;
}

static __always_inline int nat_header_on_backend(const struct packet *p, struct lb_graft *g,
						 const struct lb_nat_side *s)
{
	struct lb_graft_leg *backend = &g->leg[1];
	__u32 acked = backend->ack_max, edge = backend->edge;
	const struct tcphdr *th = &p->f.th;

	if (th->rst && !nat_header_doubts(p, g, s))
		return NAT_HEADER_FORWARD;
	if (th->ack && !th->syn) {
		backend->last_ns = bpf_ktime_get_coarse_ns();
		graft_account_ack(p, backend, &g->leg[0]);
	}
	if ((__s32)(backend->ack_max - nat_header_end(g, s)) >= 0)
		return nat_header_finish(p, g, s);
	/* Only a packet of the client has what the first header needs. */
	if (!s->header.sends)
		return NAT_HEADER_DROP;
	/* The next piece goes at once, and so does the first repetition. */
	if (backend->ack_max != acked || backend->edge != edge || s->header.sends == 1)
		return NAT_HEADER_SEND;
	return nat_header_is_due(s) ? NAT_HEADER_SEND : NAT_HEADER_DROP;
}

/*
 * Returns the enum nat_header_verdict for a packet of a flow with LB_GRAFT_HEADER_PENDING. Not
 * static: the verifier checks it once.
 */
__noinline int nat_header_judge(const struct packet *p)
{
	__u32 entry = p ? p->entry : 0;
	const struct lb_nat_side *s = nat_side_of(entry);
	struct lb_graft *g = graft_of(entry);

	if (!p || !s || !g)
		return NAT_HEADER_DROP;
	return p->leg ? nat_header_on_backend(p, g, s) : nat_header_on_client(p, g, s);
}

#endif
