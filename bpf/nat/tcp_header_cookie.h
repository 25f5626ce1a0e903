/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Keeps a client from using its backend's SYN cookie for a second connection. That one would begin
 * with the client's own bytes, which the backend would take for our PROXY header.
 *
 * Linux checks only the distance between the two numbers of a packet (check_tcp_syn_cookie), and
 * only while it has no socket for it. Honest packets may have that distance too. So they are
 * judged only when the backend may have lost its socket.
 */
#ifndef LB_BPF_NAT_TCP_HEADER_COOKIE_H
#define LB_BPF_NAT_TCP_HEADER_COOKIE_H

#include "nat/tcp_header.h"

/* A cookie lasts two minutes (MAX_SYNCOOKIE_AGE), and may be made at the end of the handshake. */
#define NAT_COOKIE_LIFE_NS 140000000000ll
/* A backend that has closed forgets the socket without a word, after tcp_fin_timeout. */
#define NAT_COOKIE_SILENCE_NS 5000000000ll
/* A cookie holds one of four segment sizes, so the distances next to its own fit too. */
#define NAT_COOKIE_SLACK 3u

static __always_inline bool nat_backend_may_be_gone(const struct lb_graft *g)
{
	const struct lb_graft_leg *backend = &g->leg[1];

	if (backend->flags & LB_GRAFT_HEADER_RESET || lb_graft_has_closed(g))
		return true;
	return backend->flags & LB_GRAFT_FIN &&
	       (__s64)(bpf_ktime_get_coarse_ns() - backend->last_ns) > NAT_COOKIE_SILENCE_NS;
}

/*
 * Whether the client's packet may fit a cookie. Numbers outside both streams may fit that of an
 * earlier flow on our port. Not static: the verifier checks it once.
 */
__noinline int nat_may_fit_cookie(const struct packet *p)
{
	__u32 entry = p ? p->entry : 0, seq, up, down, window;
	const struct lb_nat_side *s = nat_side_of(entry);
	const struct lb_graft *g = graft_of(entry);
	const struct lb_graft_leg *backend;

	if (!p || !s || !g)
		return true;
	if ((__s64)(bpf_ktime_get_ns() - g->accept_ns) > NAT_COOKIE_LIFE_NS)
		return false;
	backend = &g->leg[1];
	seq = bpf_ntohl(p->f.th.seq) + g->leg[0].seq_shift;
	/* Both count from the start of the connection as the backend sees it. */
	up = seq - nat_header_end(g, s) + s->header.len;
	down = bpf_ntohl(p->f.th.ack_seq) - s->header.backend_first;
	window = backend->edge - backend->ack_max;
	if ((__s32)(seq - backend->edge) > 0 || down > backend->bytes + 1 ||
	    up > s->header.len + g->leg[0].bytes + 1 + window)
		return true;
	return up - down + NAT_COOKIE_SLACK <= 2 * NAT_COOKIE_SLACK;
}

/* Whether a packet of a flow with LB_GRAFT_HEADER_ANY may be forwarded. */
static __always_inline bool nat_guard_cookie(const struct packet *p, struct lb_graft *g)
{
	const struct tcphdr *th = &p->f.th;

	/* A backend may take a reset that graft_account_reset() does not believe. */
	if (th->rst)
		graft_set_flag(&g->leg[1], LB_GRAFT_HEADER_RESET);
	return p->leg || th->rst || !th->ack || !nat_backend_may_be_gone(g) ||
	       !nat_may_fit_cookie(p);
}

#endif
