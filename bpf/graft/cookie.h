/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Keeps a client from opening a second connection with its backend's SYN cookie. That one would
 * begin with the client's own bytes, which the backend would take for our PROXY header.
 *
 * A backend may lose its socket at any time, without a packet. Its listener then makes a connection
 * of any segment with ACK and without SYN and RST whose *distance*, the acknowledgement minus the
 * sequence number, is that of a cookie (check_tcp_syn_cookie). Cookies of the same addresses and
 * minute have four distances in a row, one for each segment size. So:
 *
 *  1. No segment of a client leaves with a distance near that of the handshake. Honest segments
 *     have it whenever both streams are equally long, so it is changed and nothing is dropped.
 *  2. The distances of other minutes are a secret of the backend, whose numbers no client sees.
 *  3. A client has few guesses. Its numbers must lie near the streams, and after the reset that
 *     answers a wrong guess it gets only probes through.
 */
#ifndef LB_BPF_GRAFT_COOKIE_H
#define LB_BPF_GRAFT_COOKIE_H

#include <lb/proxy_header.h>

#include "graft/tcp.h"

/* The handshake may have had any of the four segment sizes, so seven distances are avoided. */
#define COOKIE_SLACK 3u
#define COOKIE_ZONE  (2 * COOKIE_SLACK + 1)
/* Most that a bare ACK is moved ahead to keep up with earlier ones. */
#define COOKIE_LEAD_MAX 1024u
/* Probes acknowledge in such steps, so that a client cannot choose their distance. */
#define COOKIE_PROBE_STEP 16384u

/* The flags of leg 1 of which a flow with a PROXY header has at least one. */
#define COOKIE_FLOWS (LB_GRAFT_GUARDED | LB_GRAFT_HEADER_ANY)

static __always_inline bool cookie_has_content(const struct packet *p)
{
	return p->payload || p->f.th.fin;
}

/* Whether a listener would look for a cookie in the packet (tcp_v4_cookie_check). */
static __always_inline bool cookie_concerns(const struct packet *p)
{
	return !p->leg && p->f.th.ack && !p->f.th.syn && !p->f.th.rst;
}

/* The offset of the backend's numbers among the avoided distances. From COOKIE_ZONE on: none. */
static __always_inline __u32 cookie_offset(const struct lb_graft *g, __u32 seq, __u32 ack)
{
	return ack - seq - LB_GRAFT_COOKIE(&g->leg[0])->distance + COOKIE_SLACK;
}

static __always_inline __u32 cookie_probe_ack(const struct lb_graft *g)
{
	return (g->leg[0].ack_max + g->leg[0].ack_shift) & ~(COOKIE_PROBE_STEP - 1);
}

/* Whether a number of the client lies far outside its stream. See also graft_hold_seq(). */
static __always_inline bool cookie_is_guess(const struct packet *p, const struct lb_graft *g)
{
	const struct lb_graft_leg *client = &g->leg[0], *backend = &g->leg[1];
	__s32 unacked = (__s32)(backend->seq_end - bpf_ntohl(p->f.th.ack_seq) - client->ack_shift);
	__u32 seq = bpf_ntohl(p->f.th.seq);

	if (unacked < -PROMISE_MAX || unacked > (__s64)backend->bytes + STRAY_MARGIN ||
	    (__s32)(client->seq_end - seq) > (__s64)client->bytes + STRAY_MARGIN)
		return true;
	return cookie_has_content(p) &&
	       (__s32)(seq + client->seq_shift - backend->edge) > PROMISE_MAX;
}

/*
 * Changes the distance of a bare ACK. A receiver takes one with any sequence number in its window,
 * but may then ignore the windows of those with lower numbers (RFC 9293, SND.WL1). So later ones
 * move ahead too. A probe stays in front of the window, to get its answer.
 */
static __always_inline void cookie_move_bare(struct lb_graft *g, __u32 *seq, __u32 *ack)
{
	__u32 ahead = LB_GRAFT_COOKIE(&g->leg[0])->ahead, edge = g->leg[1].edge, offset;
	bool probes = (__s32)(*seq - g->leg[1].ack_max) < 0;

	if (!probes && ahead && ahead - *seq <= COOKIE_LEAD_MAX)
		*seq = ahead;
	offset = cookie_offset(g, *seq, *ack);
	if (offset >= COOKIE_ZONE)
		return;
	if (probes) {
		*seq -= COOKIE_ZONE - offset;
	} else if ((__s32)(edge - *seq) > (__s32)offset) {
		*seq += offset + 1;
		LB_GRAFT_COOKIE(&g->leg[0])->ahead = *seq;
	} else {
		*ack -= offset + 1;
	}
}

/* By how much a packet with data or a FIN must lower its ACK, so that none of its segments fits. */
static __always_inline __u32 cookie_excess(__u32 offset, __u32 payload, __u32 gso_size)
{
	if (offset >= COOKIE_ZONE + (gso_size ? payload : 0))
		return 0;
	if (gso_size <= COOKIE_ZONE)
		return offset + 1;
	offset %= gso_size;
	return offset < COOKIE_ZONE ? offset + 1 : 0;
}

/*
 * Data that the backend has sent before it got the header may arrive after the header's ACK. It
 * would acknowledge less than the client's SYN, and Linux drops such a segment (tcp_ack). So it
 * acknowledges the SYN, as the backend has done meanwhile.
 */
static __always_inline void cookie_hide_header(struct packet *p, const struct lb_graft *g)
{
	__u32 first = g->leg[0].seq_end - (__u32)g->leg[0].bytes;

	if (p->f.th.ack && cookie_has_content(p) &&
	    first - bpf_ntohl(p->f.th.ack_seq) <= LB_PROXY_TEXT_MAX &&
	    (__s32)(g->leg[1].ack_max + g->leg[1].ack_shift - first) >= 0)
		graft_change32(p, &p->f.th.ack_seq, bpf_htonl(first));
}

/*
 * The last change to a rewritten packet of a flow with a header. True: it has data or a FIN, and
 * now acknowledges a few bytes less. Not static: the verifier checks it once.
 */
__noinline int cookie_avoid(struct packet *p, struct lb_graft *g, __u32 gso_size)
{
	__u32 seq, ack, excess = 0;

	if (!p || !g)
		return false;
	if (p->leg)
		cookie_hide_header(p, g);
	if (!cookie_concerns(p))
		return false;
	seq = bpf_ntohl(p->f.th.seq);
	ack = bpf_ntohl(p->f.th.ack_seq);
	if (cookie_has_content(p)) {
		excess = cookie_excess(cookie_offset(g, seq, ack), p->payload, gso_size);
	} else {
		if (g->leg[1].flags & LB_GRAFT_HEADER_RESET) {
			seq = g->leg[1].ack_max - 1;
			ack = cookie_probe_ack(g);
		}
		cookie_move_bare(g, &seq, &ack);
	}
	graft_change32(p, &p->f.th.seq, bpf_htonl(seq));
	graft_change32(p, &p->f.th.ack_seq, bpf_htonl(ack - excess));
	return excess != 0;
}

#ifdef HOOK_XDP

/* Whether a packet of a flow with a header needs more than cookie_avoid(). Not static either. */
__noinline int cookie_needs_tc(const struct packet *p, const struct lb_graft *g)
{
	if (!p || !g ||
	    (g->leg[1].flags & (LB_GRAFT_GUARDED | LB_GRAFT_HEADER_RESET)) != LB_GRAFT_GUARDED)
		return true;
	if (!cookie_concerns(p))
		return false;
	return cookie_is_guess(p, g) ||
	       (cookie_has_content(p) &&
		cookie_offset(g, bpf_ntohl(p->f.th.seq) + g->leg[0].seq_shift,
			      bpf_ntohl(p->f.th.ack_seq) + g->leg[0].ack_shift) < COOKIE_ZONE);
}

#endif
#endif
