/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* What a packet needs that goes to a backend under its client's address (LB_GRAFT_TRANSPARENT). */
#ifndef LB_BPF_GRAFT_TRANSPARENT_H
#define LB_BPF_GRAFT_TRANSPARENT_H

#include <linux/if_packet.h>

#include <lb/steer.h>

#include "graft/maps.h"

/* For a packet that is about to leave for the backend of <g>. */
static __always_inline void graft_mind_transparent(struct __sk_buff *skb, const struct lb_graft *g,
						   bool reset)
{
	if (!(g->leg[1].flags & LB_GRAFT_TRANSPARENT) || !g->leg[0].ifindex)
		return;
	/* This host sends no ICMP error about such a packet (__icmp_send, icmp6_send). One would go
	 * to the client, and tell it the backend's address. */
	bpf_skb_change_type(skb, PACKET_OTHERHOST);
	if (reset)
		skb->tc_index = LB_STEER_ENDING;
}

#endif
