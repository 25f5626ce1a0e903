/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Selects the packets that try a pair of interfaces. */
#ifndef LB_BPF_XDP_TRIAL_H
#define LB_BPF_XDP_TRIAL_H

#include "xdp/way.h"

/* Whether the segment <p> of <leg> may take <w>. Called last before xdp_verdict(). */
static __always_inline bool xdp_admits_segment(const struct xdp_way *w, const struct packet *p,
					       const struct lb_graft_leg *leg,
					       const struct lb_graft_leg *other)
{
	return xdp_has_bit(w->in->open, w->out) || xdp_leave(LB_XDP_PASS_PAIR);
}

/* The same for a datagram from <side> of the flow in <entry>. */
static __always_inline bool xdp_admits_datagram(const struct xdp_way *w, __u32 entry, __u32 side)
{
	return xdp_has_bit(w->in->open, w->out) || xdp_leave(LB_XDP_PASS_PAIR);
}

#endif
