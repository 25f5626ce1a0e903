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
 *
 * Several CPUs may work on one leg, so compare-and-swap raises the values that must be exact.
 */
#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#include <lb/graft.h>

#include "graft.bpf.h"
#include "graft_fragments.bpf.h"
#include "graft_icmp.bpf.h"
#include "graft_options.bpf.h"
#include "graft_rewrite.bpf.h"
#include "nat.bpf.h"

/* Most bytes that our socket may have promised a peer beyond what the other peer can take. */
#define PROMISE_MAX (1024 * 1024)

/*
 * A wrong sequence number lies in a range of this size once in 65536 flows. Before LB_GRAFT_SPLIT
 * the daemon shrinks the windows, so that less data than this is in flight
 * (forward/graft/window.c).
 */
#define PROOF_MAX (64 * 1024)

/*
 * How far outside its stream a segment may begin: see graft_is_stray(). Linux continues a
 * connection in TIME_WAIT 65537 numbers further on, so the margin has to be less.
 */
#define STRAY_MARGIN (32 * 1024)

/* Deletes both keys: from now on packets with these addresses belong to a new connection. */
static __always_inline void graft_forget(const struct packet *p, const struct lb_graft_leg *leg)
{
	if (p->ipv6) {
		struct lb_graft_v6 key = {.sport = p->f.th.source, .dport = p->f.th.dest};

		__builtin_memcpy(key.saddr, &p->f.ip6.saddr, 16);
		__builtin_memcpy(key.daddr, &p->f.ip6.daddr, 16);
		bpf_map_delete_elem(&lb_graft_v6, &key);
		key = (struct lb_graft_v6){.sport = leg->dport, .dport = leg->sport};
		__builtin_memcpy(key.saddr, leg->daddr, 16);
		__builtin_memcpy(key.daddr, leg->saddr, 16);
		bpf_map_delete_elem(&lb_graft_v6, &key);
	} else {
		struct lb_graft_v4 key = {p->f.ip4.saddr, p->f.ip4.daddr, p->f.th.source,
					  p->f.th.dest};

		bpf_map_delete_elem(&lb_graft_v4, &key);
		key = (struct lb_graft_v4){leg->daddr[0], leg->saddr[0], leg->dport, leg->sport};
		bpf_map_delete_elem(&lb_graft_v4, &key);
	}
}

/* --- accounting ------------------------------------------------------------------------------- */

static __always_inline void graft_report(const struct packet *p)
{
	struct lb_graft_event e = {.pair = p->pair};
	struct lb_graft_meta *meta;

	if (nat_note_end(p->pair))
		return;
	if (!bpf_ringbuf_output(&lb_graft_ring, &e, sizeof(e), 0))
		return;
	meta = graft_meta_of();
	if (meta)
		__sync_fetch_and_add(&meta->lost, 1);
}

/*
 * Raises the sequence number *mark to <v> if <v> is ahead of it. Returns by how much. Other CPUs
 * may raise it at the same time.
 */
static __always_inline __u32 graft_raise(__u32 *mark, __u32 v)
{
	for (int i = 0; i < 4; i++) {
		__u32 old = *(volatile __u32 *)mark;

		if ((__s32)(v - old) <= 0)
			return 0;
		if (__sync_val_compare_and_swap(mark, old, v) == old)
			return v - old;
	}
	return 0;
}

/*
 * Records what <leg>'s peer acknowledges, if <other>'s peer has sent that much. Old
 * acknowledgements are ignored: half of all numbers are old ones, and a forged packet must not open
 * the window.
 */
static __always_inline void graft_account_ack(const struct packet *p, struct lb_graft_leg *leg,
					      struct lb_graft_leg *other)
{
	__u32 ack = bpf_ntohl(p->f.th.ack_seq), fin = !!(other->flags & LB_GRAFT_FIN);
	__u32 sent = other->seq_end + other->seq_shift;

	if ((__s32)(ack - sent - fin) > 0 || (__s32)(ack - leg->ack_max) < 0)
		return;
	graft_raise(&leg->ack_max, ack);
	graft_raise(&leg->edge, ack + p->window);
	if (fin && (__s32)(ack - other->fin_end - other->seq_shift) >= 0 &&
	    graft_set_flag(other, LB_GRAFT_FIN_ACKED) && (leg->flags & LB_GRAFT_FIN_ACKED))
		graft_report(p);
}

/*
 * Records what <leg>'s peer sends, if <other>'s peer can take the first byte of it. The last byte
 * may lie beyond the edge, in a probe of a closed window. If the program ignored that byte, it
 * would have to ignore its acknowledgement too, and so on for ever. The peer may send what our
 * socket has promised to take, also after LB_GRAFT_SPLIT: the other peer may take it, because it
 * has opened its window with a packet that was lost on its way here.
 *
 * A genuine FIN stands behind all data that was seen. A FIN that data follows was forged.
 */
static __always_inline void graft_account_data(const struct packet *p, struct lb_graft_leg *leg,
					       const struct lb_graft_leg *other, __u64 now,
					       bool split)
{
	__u32 seq = bpf_ntohl(p->f.th.seq), end = seq + p->payload, moved;
	bool promised = split || (other->ack_limit && other->ack_limit - seq <= PROMISE_MAX);

	if ((__s32)(seq + leg->seq_shift - other->edge) > (promised ? PROMISE_MAX : 0))
		return;
	leg->data_ns = now;
	moved = graft_raise(&leg->seq_end, end);
	if (moved)
		__sync_fetch_and_add(&leg->bytes, moved);
	if (moved && !leg->first_ns)
		leg->first_ns = bpf_ktime_get_ns();
	if (moved && (leg->flags & LB_GRAFT_FIN) && (__s32)(end - leg->fin_end) >= 0)
		__sync_fetch_and_and(&leg->flags, ~LB_GRAFT_FIN);
	if (p->f.th.fin && end == leg->seq_end) {
		leg->fin_end = end + 1;
		/* The flow stops counting towards limits now, as when a relay ends it. */
		if (graft_set_flag(leg, LB_GRAFT_FIN) && (other->flags & LB_GRAFT_FIN))
			graft_report(p);
	}
}

/* A RST counts when its number is exactly what its receiver expects, or its sender sends next. */
static __always_inline void graft_account_reset(const struct packet *p, struct lb_graft_leg *leg,
						const struct lb_graft_leg *other)
{
	__u32 seq = bpf_ntohl(p->f.th.seq), fin = !!(leg->flags & LB_GRAFT_FIN);

	if (seq + leg->seq_shift != other->ack_max && seq != leg->seq_end + fin)
		return;
	if (!(other->flags & LB_GRAFT_RST) && graft_set_flag(leg, LB_GRAFT_RST))
		graft_report(p);
}

static __always_inline void graft_account(const struct packet *p, struct lb_graft_leg *leg,
					  struct lb_graft_leg *other, __u32 segments, bool split)
{
	__u64 now = bpf_ktime_get_coarse_ns();

	__sync_fetch_and_add(&leg->came, (__u64)p->payload << 32 | segments);
	if (p->f.th.rst) {
		graft_account_reset(p, leg, other);
		return;
	}
	leg->last_ns = now;
	if (p->f.th.syn)
		return;
	if (p->payload || p->f.th.fin)
		graft_account_data(p, leg, other, now, split);
	if (p->f.th.ack)
		graft_account_ack(p, leg, other);
}

/* --- before the graft ------------------------------------------------------------------------- */

/* Whether <v> is at most <length> after <from>. */
static __always_inline bool graft_is_within(__u32 v, __u32 from, __u32 length)
{
	return v - from <= length;
}

/*
 * In stage LB_GRAFT_PASS, checks whether the packet is one that our socket expects. The right
 * addresses are not enough. The packet may belong to another connection that masquerading gave our
 * port, or netfilter may shift its numbers on the way up (SYNPROXY, nf_ct_seq_adjust). Neither may
 * be forwarded with the distances of our connection.
 *
 * A stream has megabytes in flight, and a wrong number fits among them once in a thousand flows. So
 * a fitting number proves something only while little is in flight, as it is when LB_GRAFT_SPLIT
 * begins.
 */
static __always_inline void graft_check_numbers(struct __sk_buff *skb, const struct packet *p,
						struct lb_graft_leg *leg)
{
	__u32 seq = bpf_ntohl(p->f.th.seq), ack = bpf_ntohl(p->f.th.ack_seq), unacked;
	struct position at;

	if (!p->f.th.ack || p->f.th.syn || p->f.th.rst || !graft_find_socket(skb, p, &at))
		return;
	/* The range goes up to write_seq, because an answer may arrive before the sender has moved
	 * snd_nxt (tcp_event_new_data_sent). */
	unacked = at.write_seq - at.snd_una;
	if (!graft_is_within(ack, at.snd_una, unacked) ||
	    !graft_is_within(seq, at.rcv_nxt, at.rcv_wnd)) {
		graft_set_flag(leg, LB_GRAFT_ALTERED);
		return;
	}
	graft_set_flag(leg, LB_GRAFT_SEEN);
	if (unacked <= PROOF_MAX && graft_is_within(seq, at.rcv_nxt, PROOF_MAX))
		graft_set_flag(leg, LB_GRAFT_PROVEN);
}

/* --- the packet ------------------------------------------------------------------------------- */

/* A probe only asks for an answer: its number is one below what its receiver expects. */
static __always_inline bool graft_is_probe(const struct packet *p, const struct lb_graft_leg *leg,
					   const struct lb_graft_leg *other)
{
	const struct tcphdr *th = &p->f.th;

	return !p->payload && !th->syn && !th->fin && !th->rst &&
	       bpf_ntohl(th->seq) + leg->seq_shift + 1 == other->ack_max;
}

/*
 * Converts the window to the scale of the other leg. It rounds down, also to 0: receivers drop the
 * whole of a segment that ends beyond their window (6.17, tcp_sequence()), so one unit too much
 * costs a timeout. A window below one unit looks closed until the receiver announces another one.
 * If it never does, because it has read everything and its window stays that small, the sender
 * probes. The answer then grants one unit, and the sender retransmits what the receiver did not
 * take of it.
 */
static __always_inline void graft_rescale_window(struct packet *p, const struct lb_graft_leg *leg,
						 struct lb_graft_leg *other)
{
	__u32 window = p->window >> (leg->wscale_out & 15);

	if (other->flags & LB_GRAFT_PROBES) {
		__sync_fetch_and_and(&other->flags, ~LB_GRAFT_PROBES);
		window += !window && p->window;
	}
	if (window > 0xffff)
		window = 0xffff;
	p->diff += graft_sum_diff(p->f.th.window, bpf_htons((__u16)window));
	p->f.th.window = bpf_htons((__u16)window);
}

/* Limits the acknowledgement to ack_limit. The right edge of the window stays where it is. */
static __always_inline void graft_hold_ack(struct packet *p, const struct lb_graft_leg *leg)
{
	struct tcphdr *th = &p->f.th;
	__u32 ahead = bpf_ntohl(th->ack_seq) + leg->ack_shift - leg->ack_limit;

	if (!leg->ack_limit || !th->ack || (__s32)ahead <= 0)
		return;
	graft_change32(p, &th->ack_seq, bpf_htonl(bpf_ntohl(th->ack_seq) - ahead));
	p->window += ahead;
}

/*
 * A peer may have sent everything that our socket promised to take, which is more than the other
 * peer takes. The other peer would drop a pure acknowledgement with such a sequence number
 * (tcp_sequence()), and a receiver that reads only after its answer has arrived would never read
 * again. So the number is lowered to the edge, as a sender does whose window has shrunk
 * (tcp_acceptable_seq()). It must not be lower, because a socket ignores the window of a packet
 * with an older number than the last one (tcp_may_update_window()).
 */
static __always_inline void graft_hold_seq(struct packet *p, const struct lb_graft_leg *leg,
					   const struct lb_graft_leg *other)
{
	struct tcphdr *th = &p->f.th;
	__u32 seq = bpf_ntohl(th->seq), beyond = seq + leg->seq_shift - other->edge;

	if (p->payload || th->syn || th->fin || th->rst || (__s32)beyond <= 0)
		return;
	graft_change32(p, &th->seq, bpf_htonl(seq - beyond));
}

/*
 * Turns a SYN that arrives for a live flow into a challenge ACK (RFC 5961, 4.2), as <other>'s peer
 * would send it. That peer may be dead, and our socket would have answered all the same. A client
 * that really came back learns of the old connection this way, and resets it.
 */
static __always_inline void graft_challenge(struct packet *p, const struct lb_graft_leg *other)
{
	__u32 words = (p->tcp_len - sizeof(struct tcphdr)) / 4;
	__be32 *word = (__be32 *)p->f.opt;
	struct tcphdr *th = &p->f.th;

	graft_change32(p, &th->seq, bpf_htonl(other->seq_end + !!(other->flags & LB_GRAFT_FIN)));
	graft_change32(p, &th->ack_seq, bpf_htonl(other->ack_max));
	graft_change32(p, &tcp_flag_word(th), (tcp_flag_word(th) & TCP_DATA_OFFSET) | TCP_FLAG_ACK);
	p->window = other->edge - other->ack_max;
	for (__u32 i = 0; i < OPT_MAX / 4; i++)
		if (i < words)
			graft_change32(p, &word[i], 0x01010101); /* NOP */
}

/*
 * Whether the payload lies far outside the stream of <leg>'s peer. On the path `nat` a port gets
 * its next flow at once, and late data of the last one must not reach another client.
 */
static __always_inline bool graft_is_stray(const struct packet *p, const struct lb_graft_leg *leg,
					   const struct lb_graft_leg *other)
{
	__u32 seq = bpf_ntohl(p->f.th.seq);

	return (__s32)(leg->seq_end - seq) > (__s64)leg->bytes + STRAY_MARGIN ||
	       (__s32)(seq + leg->seq_shift - other->edge) > STRAY_MARGIN;
}

static __always_inline void graft_rewrite_tcp(struct packet *p, struct lb_graft_leg *leg,
					      struct lb_graft_leg *other, bool split)
{
	struct tcphdr *th = &p->f.th;

	/* The options come first, as they are checked against the original numbers. */
	if (p->tcp_len > sizeof(*th))
		graft_rewrite_options(p, leg, other);
	if (split)
		graft_hold_ack(p, leg);
	graft_hold_seq(p, leg, other);
	p->diff += graft_sum_diff(th->source, leg->sport) + graft_sum_diff(th->dest, leg->dport);
	th->source = leg->sport;
	th->dest = leg->dport;
	graft_change32(p, &th->seq, bpf_htonl(bpf_ntohl(th->seq) + leg->seq_shift));
	if (th->ack)
		graft_change32(p, &th->ack_seq, bpf_htonl(bpf_ntohl(th->ack_seq) + leg->ack_shift));
	if (!th->syn)
		graft_rescale_window(p, leg, other);
}

static __always_inline int graft_forward(struct __sk_buff *skb, struct packet *p,
					 struct lb_graft_leg *leg, struct lb_graft_leg *other,
					 __u32 stage)
{
	bool split = stage == LB_GRAFT_SPLIT;

	/* A priority tag (VLAN 0) does not go out with the packet. */
	if (skb->vlan_present && bpf_skb_vlan_pop(skb))
		goto fail;
	/* In stage LB_GRAFT_SPLIT, our socket must still learn what its peer acknowledges. */
	if (split && !p->f.th.syn && !p->f.th.rst)
		graft_clone_marked(skb);
	if (p->f.th.syn && !p->f.th.ack) {
		struct lb_graft_leg *sender = leg;

		/* A client repeats a SYN without its data. */
		if (p->payload || p->f.th.rst)
			return TC_ACT_SHOT;
		graft_challenge(p, other);
		leg = other;
		other = sender;
	} else {
		graft_account(p, leg, other, skb->gso_segs ?: 1, split);
		if (graft_is_probe(p, leg, other))
			graft_set_flag(leg, LB_GRAFT_PROBES);
	}
	graft_rewrite_tcp(p, leg, other, split);
	if (graft_write_headers(skb, p, leg))
		goto fail;
	graft_count(LB_GRAFT_COUNT_FORWARDED);
	return graft_send(skb, leg);
fail:
	graft_count(LB_GRAFT_COUNT_FAILED);
	return TC_ACT_SHOT;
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
	r = graft_read_packet(skb, &p);
	if (r == PARSED_ICMP) {
		r = translate_icmp(skb);
		if (r == TC_ACT_UNSPEC)
			bpf_tail_call(skb, &lb_nat_programs, LB_NAT_ICMP);
		return r;
	}
	if (r != PARSED_TCP)
		return TC_ACT_UNSPEC;
	g = graft_find_pair(&p);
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
		graft_check_numbers(skb, &p, leg);
		if (p.irregular || graft_may_be_cut(&p))
			graft_set_flag(leg, LB_GRAFT_IRREGULAR);
		return TC_ACT_UNSPEC;
	}
	/* The handshake of a flow that began in the kernel may not be complete (lb/nat.h). */
	if (stage == LB_GRAFT_OPENING ||
	    (stage == LB_GRAFT_FULL && !g->leg[0].packets && !nat_passes(&p))) {
		bpf_tail_call(skb, &lb_nat_programs, LB_NAT_ANSWER);
		/* Without that program our stack answers an opening flow. */
		return stage == LB_GRAFT_OPENING ? TC_ACT_UNSPEC : TC_ACT_SHOT;
	}
	if (stage != LB_GRAFT_SPLIT && stage != LB_GRAFT_FULL)
		return TC_ACT_UNSPEC;
	if (p.irregular)
		return graft_refuse_irregular(skb, &p, leg, other);
	if (!graft_read_tcp(skb, &p, leg))
		return TC_ACT_SHOT; /* an incomplete TCP header: no socket takes it either */
	if (graft_is_marked(skb))
		return stage == LB_GRAFT_SPLIT ? graft_copy_to_socket(skb, &p) : TC_ACT_SHOT;
	if (p.f.th.syn && !p.f.th.ack && graft_has_ended(g)) {
		/* A firewall would take the SYN for a part of the old connection, and accept it.
		 * Its repetition finds the entry gone. */
		if (__sync_fetch_and_and(&leg->flags, ~LB_GRAFT_TRACKED) & LB_GRAFT_TRACKED)
			return TC_ACT_SHOT;
		/* The next program frees a pair that belongs to its path. */
		if (g->counted != LB_GRAFT_BY_PROGRAM) {
			graft_forget(&p, leg);
			graft_set_flag(leg, LB_GRAFT_GONE);
			graft_report(&p);
		}
		bpf_tail_call(skb, &lb_nat_programs, LB_NAT_OPEN);
		return TC_ACT_UNSPEC;
	}
	if (p.payload && g->counted == LB_GRAFT_BY_PROGRAM && graft_is_stray(&p, leg, other))
		return TC_ACT_SHOT;
	return graft_forward(skb, &p, leg, other, stage);
}

char _license[] SEC("license") = "Dual MIT/GPL";
