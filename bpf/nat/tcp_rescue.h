/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Withholds the reset of a backend that has forgotten its handshake: see RESCUE in
 * include/lb/nat.h.
 *
 * A request must not reach two backends. A reset without ACK comes from a host that has no socket
 * for the packet (tcp_v4_send_reset). Had there been one, the backend would have acknowledged the
 * first bytes at once. That ACK might be lost, so the first reset is not withheld from a client
 * that has already repeated bytes.
 *
 * A backend that has sent a SYN cookie also resets a segment that overtakes the first one. Its ACK
 * of the first one then stops the rescue, unless the daemon is quicker than that round trip.
 */
#ifndef LB_BPF_NAT_TCP_RESCUE_H
#define LB_BPF_NAT_TCP_RESCUE_H

#include "graft/packet.h"
#include "nat/debts.h"

/*
 * Counts a reset, and tells whether it may only mean that the PROXY header is lost: see
 * nat_header_doubts(). That is ruled out on lo, and when each packet has got a reset.
 */
static __always_inline bool nat_may_lack_header(const struct lb_graft *g, struct lb_nat_side *s)
{
	if (!(g->leg[1].flags & LB_GRAFT_HEADER_PENDING) || !g->leg[0].ifindex)
		return false;
	if (s->header.resets < 255)
		s->header.resets++;
	return s->header.resets < g->leg[0].came.packets;
}

/* Whether the backend's reset in <p> has to be dropped. Not static: the verifier checks it once. */
__noinline int nat_withholds_reset(const struct packet *p)
{
	const __u32 open = LB_NAT_SLOT | LB_NAT_RECORD, entry = p ? p->entry : 0;
	const struct lb_graft *g = graft_of(entry);
	struct lb_nat_side *s = nat_side_of(entry);
	struct lb_nat_notice *n;
	__u32 live;

	if (!p || !g || !s)
		return false;
	live = *(volatile __u32 *)&s->live;
	/* The daemon is taking the client. */
	if (live == (LB_NAT_RECORD | LB_NAT_HELD))
		return true;
	if (live & LB_NAT_HELD)
		return lb_nat_awaits_rescue(g, s, bpf_ktime_get_ns());
	if (!lb_nat_is_unanswered(g) || g->leg[0].came.payload > g->leg[0].bytes)
		return false;
	if (live != open || p->f.th.ack || !g->leg[1].ifindex ||
	    bpf_ntohl(p->f.th.seq) != g->leg[1].seq_end || nat_may_lack_header(g, s))
		return false;
	n = nat_notice_new(LB_NAT_NOTICE_HELD, entry);
	if (!n)
		return false;
	s->sent_ns = bpf_ktime_get_ns();
	live = __sync_val_compare_and_swap(&s->live, open, open | LB_NAT_HELD);
	bpf_ringbuf_submit(n, BPF_RB_FORCE_WAKEUP);
	return live == open || live & LB_NAT_HELD;
}

#endif
