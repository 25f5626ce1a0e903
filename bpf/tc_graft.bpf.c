// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * tc_graft: at TC ingress, turns every packet of a grafted leg into a packet of the other leg.
 * include/lb/graft.h says what a graft is, its stages and its tables.
 *
 * The program decides which leg a packet belongs to, what it becomes and where it leaves. It also
 * does the accounting of the flow, which no socket sees any more: bytes, times, both FINs, resets.
 *
 * The program must never
 *  - change or stop a packet that belongs to no graft: TC_ACT_UNSPEC lets the next filter run,
 *    TC_ACT_OK would not (net/sched/cls_bpf.c),
 *  - let a packet of a leg in stage LB_GRAFT_FULL up to the stack: the leg's socket is closed, so
 *    the stack would answer with a RST,
 *  - let an unverified packet end a flow (RFC 5961). The program forwards a doubtful packet all the
 *    same: the endpoint checks it, as it would on a direct connection,
 *  - believe a sequence or acknowledgement number that no honest peer could have sent.
 */
#include <lb/steer.h>

#include "graft/catch_up.h"
#include "graft/cookie_tc.h"
#include "graft/device.h"
#include "graft/fragments.h"
#include "graft/icmp.h"
#include "graft/index.h"
#include "graft/joined.h"
#include "graft/read.h"
#include "graft/return.h"
#include "graft/send.h"
#include "graft/split.h"
#include "graft/tcp.h"
#include "graft/transparent.h"
#include "nat/tcp_complete.h"
#include "nat/tcp_rescue.h"
#include "udp/programs.h"

/*
 * Handles a client's SYN for the entry of a flow that has sockets. True: the client's socket is
 * closed, so the entry has left its key to the new connection. The backend's side may still need
 * the other key. Not static, so that the key is not on the stack of the caller.
 */
__noinline int graft_forget_closed(struct __sk_buff *skb, const struct packet *p,
				   struct lb_graft_leg *leg)
{
	union graft_key key;
	struct position at;

	if (!p || !leg || graft_find_socket(skb, p, &at))
		return false;
	graft_key_of_packet(p, &key);
	graft_key_delete(p->ipv6, &key);
	graft_set_flag(leg, LB_GRAFT_GONE);
	return true;
}

static __always_inline int graft_forward(struct __sk_buff *skb, struct packet *p,
					 struct lb_graft *g, struct lb_graft_leg *leg,
					 struct lb_graft_leg *other, __u32 stage)
{
	bool split = stage == LB_GRAFT_SPLIT;

	if (!graft_remove_tag(skb))
		return graft_fail();
	/* In stage LB_GRAFT_SPLIT, our socket must still learn what its peer acknowledges. */
	if (split && !p->f.th.syn && !p->f.th.rst && (!p->payload || graft_is_owed(leg, other)))
		graft_clone_marked(skb);
	if (p->f.th.syn && !p->f.th.ack) {
		struct lb_graft_leg *sender = leg;

		/* A client repeats a SYN without its data. */
		if (p->payload || p->f.th.rst)
			return TC_ACT_SHOT;
		graft_challenge(p, other);
		leg = other;
		other = sender;
		p->leg ^= 1;
	} else {
		graft_account(p, leg, other, skb->gso_segs ?: 1, bpf_ktime_get_coarse_ns(), split);
		if (!lb_return_allows_packet(g))
			return TC_ACT_SHOT;
		if (!p->leg)
			graft_mind_transparent(skb, g, p->f.th.rst);
	}
	graft_rewrite_tcp(p, leg, other, split && graft_is_owed(other, leg));
	if (g->leg[1].flags & COOKIE_FLOWS && cookie_avoid(p, g, skb->gso_size))
		cookie_follow_up(skb);
	return graft_send_rewritten(skb, p, leg);
}

/*
 * Whether the SYN of a client whose flow has just ended gets a challenge ACK, as from a socket in
 * TIME_WAIT, because the daemon has yet to end the flow's entry in conntrack. Linux then repeats
 * its SYN after two ticks, not after a second (tcp_rcv_synsent_state_process()).
 */
static __always_inline bool graft_puts_off(const struct packet *p, struct lb_graft *g)
{
	return !p->leg && g->leg[0].flags & LB_GRAFT_TRACKED &&
	       graft_set_flag(&g->leg[1], LB_GRAFT_PUT_OFF);
}

SEC("tc")
int tc_graft(struct __sk_buff *skb)
{
	struct lb_graft_leg *leg, *other;
	struct packet p = {};
	struct lb_graft *g;
	__u32 stage;
	int r;

	/* The VLAN's own interface handles a tagged frame; the program is attached there too. */
	if (skb->vlan_present && (skb->vlan_tci & 0xfff))
		return TC_ACT_UNSPEC;
	/* The program has seen this packet at its real interface, or it is from this host. */
	if (lb_steer_has_taken(skb->tc_index))
		return TC_ACT_UNSPEC;
	if (skb->tc_index == GRAFT_ONWARD && skb->ifindex == LB_LOOPBACK)
		return graft_is_marked(skb) ? graft_send_onward(skb) : TC_ACT_UNSPEC;
	if (skb->pkt_type != PACKET_HOST && !graft_reclaim_clone(skb))
		return TC_ACT_UNSPEC;
	r = graft_read_packet(skb, &p);
	if (r == PARSED_ICMP) {
		r = translate_icmp(skb);
		if (r != TC_ACT_UNSPEC)
			return r;
		/* The first program makes the second call too. */
		bpf_tail_call(skb, &lb_graft_udp, LB_UDP_PROGRAM_ICMP);
		bpf_tail_call(skb, &lb_nat_programs, LB_NAT_ICMP);
		return r;
	}
	if (r != PARSED_TCP) {
		if ((p.ipv6 ? p.f.ip6.nexthdr : p.f.ip4.protocol) == IPPROTO_UDP)
			bpf_tail_call(skb, &lb_graft_udp, LB_UDP_PROGRAM_DATAGRAM);
		return TC_ACT_UNSPEC;
	}
	g = graft_find_quickly(&p, graft_index_hash(&p));
	if (!g) {
		if (p.f.th.syn)
			bpf_tail_call(skb, &lb_nat_programs, LB_NAT_OPEN);
		return TC_ACT_UNSPEC;
	}
	leg = &g->leg[p.leg & 1];
	other = &g->leg[(p.leg & 1) ^ 1];
	stage = *(volatile __u32 *)&g->stage;
	if (stage == LB_GRAFT_PASS) {
		leg->came_by = skb->ifindex;
		if (p.irregular || graft_may_be_cut(&p))
			graft_set_flag(leg, LB_GRAFT_IRREGULAR);
		graft_watch(skb, &p, leg);
		stage = *(volatile __u32 *)&g->stage;
	}
	/* The handshake of a flow that began in the kernel may not be complete (lb/nat.h). */
	if (stage == LB_GRAFT_OPENING ||
	    (stage == LB_GRAFT_FULL && !g->leg[0].came.packets && !nat_passes(&p))) {
		bpf_tail_call(skb, &lb_nat_programs, LB_NAT_ANSWER);
		/* Without that program our stack answers an opening flow. */
		return stage == LB_GRAFT_OPENING ? TC_ACT_UNSPEC : TC_ACT_SHOT;
	}
	if (stage != LB_GRAFT_SPLIT && stage != LB_GRAFT_FULL) {
		if (stage != LB_GRAFT_PASS && stage != LB_GRAFT_RETURNED)
			return stage == LB_GRAFT_HALTED ? TC_ACT_SHOT : TC_ACT_UNSPEC;
		if (p.f.th.syn && !p.f.th.ack && !p.leg && graft_forget_closed(skb, &p, leg))
			bpf_tail_call(skb, &lb_nat_programs, LB_NAT_OPEN);
		if (stage == LB_GRAFT_RETURNED)
			return return_on_packet(skb, &p, leg, other);
		return TC_ACT_UNSPEC;
	}
	if (p.irregular)
		return graft_refuse_irregular(skb, &p, leg, other);
	if (!graft_read_tcp(skb, &p, leg))
		return TC_ACT_SHOT; /* an incomplete TCP header: no socket takes it either */
	if (graft_is_marked(skb) && skb->tc_index != COOKIE_COPY)
		return stage == LB_GRAFT_SPLIT ? graft_copy_to_socket(skb, &p) : TC_ACT_SHOT;
	if (p.payload && graft_is_large(skb, leg) && !graft_fit_frame(skb, &p, leg))
		return TC_ACT_SHOT;
	if (p.f.th.syn && !p.f.th.ack && lb_graft_has_ended(g) && !graft_puts_off(&p, g)) {
		/* A firewall would take the SYN for a part of the old connection, and accept it.
		 * Its repetition finds the entry ended. */
		if (__sync_fetch_and_and(&leg->flags, ~LB_GRAFT_TRACKED) & LB_GRAFT_TRACKED)
			return TC_ACT_SHOT;
		/* The next program frees an entry that belongs to its path. */
		if (g->owner != LB_GRAFT_BY_PROGRAM) {
			graft_forget(&p, leg);
			graft_set_flag(leg, LB_GRAFT_GONE);
			graft_report(&p);
		}
		bpf_tail_call(skb, &lb_nat_programs, LB_NAT_OPEN);
		return TC_ACT_UNSPEC;
	}
	if (p.payload && g->owner == LB_GRAFT_BY_PROGRAM && graft_is_stray(&p, leg, other))
		return TC_ACT_SHOT;
	if (p.f.th.rst && p.leg && nat_withholds_reset(&p))
		return TC_ACT_SHOT;
	if (__builtin_expect(lb_graft_lags(g), 0))
		graft_catch_up(&p);
	if (g->leg[1].flags & LB_GRAFT_HEADER_PENDING) {
		r = nat_header_judge(&p);
		if (r == NAT_HEADER_SEND)
			bpf_tail_call(skb, &lb_nat_programs, LB_NAT_ANSWER);
		if (r != NAT_HEADER_FORWARD)
			return TC_ACT_SHOT;
	}
	if (g->leg[1].flags & COOKIE_FLOWS && !cookie_admits(skb, &p, g))
		return TC_ACT_SHOT;
	return graft_forward(skb, &p, g, leg, other, stage);
}

char _license[] SEC("license") = "Dual MIT/GPL";
