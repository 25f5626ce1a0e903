/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Selects the packets that try a pair of interfaces, and those by which the daemon watches an open
 * one (include/lb/xdp_samples.h). That is left to global functions, which the verifier checks once
 * and most packets never reach. They return whether the packet is a sample.
 */
#ifndef LB_BPF_XDP_TRIAL_H
#define LB_BPF_XDP_TRIAL_H

#include <lb/udp.h>

#include "xdp/route.h"
#include "xdp/samples.h"

/* Added to the number of a pair: a packet that is no sample takes TC. */
#define XDP_ON_TRIAL LB_XDP_PAIRS_MAX

/* The samples of <pair>, to which a packet is offered. A busy pair offers only a few. */
static __always_inline struct lb_xdp_samples *xdp_offer(__u32 pair)
{
	struct lb_xdp_samples *all = xdp_samples_of(pair % XDP_ON_TRIAL);
	struct lb_xdp_shared *shared;
	const __u32 zero = 0;

	if (!all || pair & XDP_ON_TRIAL || --all->offers > 0)
		return all;
	shared = bpf_map_lookup_elem(&lb_xdp_shared, &zero);
	if (shared)
		__sync_fetch_and_and(
			&shared->cards[pair / LB_XDP_IFACES_MAX % LB_XDP_IFACES_MAX].watched,
			~(1ull << pair % LB_XDP_IFACES_MAX));
	return all;
}

static __always_inline struct lb_xdp_sample *xdp_find_sample(struct lb_xdp_samples *all,
							     enum lb_xdp_kind kind, __u32 flow)
{
	for (__u32 i = 0; i < LB_XDP_SLOTS; i++)
		if (all->slot[kind][i].flow == flow)
			return &all->slot[kind][i];
	return NULL;
}

/* Claims a slot, which xdp_publish_sample() hands to the daemon. NULL: none is free. */
static __always_inline struct lb_xdp_sample *xdp_claim_sample(struct lb_xdp_samples *all,
							      __u32 pair, enum lb_xdp_kind kind)
{
	struct lb_xdp_sample *s = NULL;
	struct lb_xdp_latest *latest;
	__u32 i;

	for (i = 0; i < LB_XDP_SLOTS && i < all->slots[kind] && !s; i++)
		if (all->slot[kind][i].flow == LB_XDP_SLOT_FREE)
			s = &all->slot[kind][i];
	if (!s || __sync_val_compare_and_swap(&s->flow, LB_XDP_SLOT_FREE, LB_XDP_SLOT_CLAIMED))
		return NULL;
	s->taken_ms = bpf_ktime_get_coarse_ns() / 1000000;
	s->news = s->missed = s->bypassed = s->refused = 0;
	latest = xdp_latest();
	if (latest) {
		latest->taken_ns = bpf_ktime_get_ns();
		latest->pair = pair % XDP_ON_TRIAL;
		latest->kind = kind;
		latest->slot = i - 1;
	}
	return s;
}

static __always_inline bool xdp_publish_sample(struct lb_xdp_sample *s, __u32 flow, __u64 begin_ns,
					       __u32 goal)
{
	s->use = (__u32)begin_ns;
	s->goal = goal;
	return __sync_val_compare_and_swap(&s->flow, LB_XDP_SLOT_CLAIMED, flow) ==
	       LB_XDP_SLOT_CLAIMED;
}

/*
 * A trial takes only the very next segment of the stream. Then the receiver cannot have it yet, and
 * no earlier one is still on its way to TC.
 */
__noinline int xdp_sample_data(__u32 pair, __u32 flow, __u32 seq, __u32 payload, __u32 fin)
{
	struct lb_xdp_samples *all = xdp_offer(pair);
	const struct lb_graft *g = graft_of((flow - LB_XDP_SLOT_FLOW) / 2);
	const struct lb_graft_leg *leg, *other;
	struct lb_xdp_sample *s;
	__u32 length = payload + fin, goal;

	if (!all || !g)
		return false;
	leg = flow & 1 ? &g->leg[1] : &g->leg[0];
	other = flow & 1 ? &g->leg[0] : &g->leg[1];
	goal = seq + length + leg->seq_shift;
	s = pair & XDP_ON_TRIAL ? xdp_find_sample(all, LB_XDP_ACKS, flow) : NULL;
	if (s)
		s->bypassed = 1;
	s = xdp_find_sample(all, LB_XDP_DATA, flow);
	if (s) {
		if (pair & XDP_ON_TRIAL && goal - s->goal < length &&
		    (__s32)(s->goal - other->ack_max) > 0)
			s->missed = 1;
		return false;
	}
	if ((__s32)(goal - other->ack_max) <= 0 || (__s32)(goal - other->edge) > 0 ||
	    (pair & XDP_ON_TRIAL && (seq != leg->seq_end || leg->flags & LB_GRAFT_FIN)))
		return false;
	s = xdp_claim_sample(all, pair, LB_XDP_DATA);
	if (!s)
		return false;
	/* A FIN that is sent again leaves no trace, so it counts as repeated from the start. */
	s->repeated = lb_xdp_repeated(leg) - fin;
	return xdp_publish_sample(s, flow, g->accept_ns, goal);
}

/*
 * A bare acknowledgement. Earlier ones were missed if the other peer has since sent data again, and
 * that was no news to this peer. An open pair does not see each one, so it needs more evidence.
 */
__noinline int xdp_sample_ack(__u32 pair, __u32 flow, __u32 ack, __u32 window)
{
	struct lb_xdp_samples *all = xdp_offer(pair);
	const struct lb_graft *g = graft_of((flow - LB_XDP_SLOT_FLOW) / 2);
	const struct lb_graft_leg *leg, *other;
	struct lb_xdp_sample *s;
	__u32 repeated;
	bool news;

	if (!all || !g)
		return false;
	leg = flow & 1 ? &g->leg[1] : &g->leg[0];
	other = flow & 1 ? &g->leg[0] : &g->leg[1];
	news = (__s32)(ack - leg->ack_max) > 0 && lb_xdp_is_beyond(other, ack - 1);
	repeated = lb_xdp_repeated(other);
	s = xdp_find_sample(all, LB_XDP_ACKS, flow);
	if (s) {
		/* A FIN that is sent again leaves no trace. */
		if (other->flags & LB_GRAFT_FIN)
			s->bypassed = 1;
		if (!news && (__s32)(repeated - s->repeated) > 0 &&
		    !lb_xdp_is_beyond(other, s->goal) &&
		    (pair & XDP_ON_TRIAL || lb_graft_is_delivered(other, leg)))
			s->missed = 1;
		s->repeated = repeated;
		s->news |= news;
		return !s->missed && !s->bypassed;
	}
	if (other->flags & LB_GRAFT_FIN || (pair & XDP_ON_TRIAL && !news))
		return false;
	s = xdp_claim_sample(all, pair, LB_XDP_ACKS);
	if (!s)
		return false;
	s->repeated = repeated;
	s->news = news;
	return xdp_publish_sample(s, flow, g->accept_ns,
				  (__s32)(ack + window - leg->edge) > 0 ? ack + window : leg->edge);
}

/* <answers> is how many datagrams the receiver has sent. */
__noinline int xdp_sample_datagram(__u32 pair, __u32 flow, __u64 begin_ns, __u32 answers)
{
	struct lb_xdp_samples *all = xdp_offer(pair);
	struct lb_xdp_sample *s;

	if (!all || xdp_find_sample(all, LB_XDP_DATAGRAM, flow))
		return false;
	/* A trial needs a receiver that has sent more than the flow's first datagram. */
	if (pair & XDP_ON_TRIAL && answers <= (flow & 1))
		return false;
	s = xdp_claim_sample(all, pair, LB_XDP_DATAGRAM);
	return s && xdp_publish_sample(s, flow, begin_ns, answers);
}

/* The pair of <route>, as the functions above take it. */
static __always_inline __u32 xdp_sampled_pair(const struct xdp_route *route)
{
	return lb_xdp_pair(route->in->master, route->out->master) % XDP_ON_TRIAL +
	       (xdp_has_bit(route->in->open, route->out) ? 0 : XDP_ON_TRIAL);
}

static __always_inline bool xdp_takes_no_samples(const struct xdp_route *route)
{
	return __builtin_expect(xdp_has_bit(route->in->open & ~route->in->watched, route->out), 1);
}

/* Whether the segment <p> of <leg> may take <route>. Called last before xdp_verdict(). */
static __always_inline bool xdp_admits_segment(const struct xdp_route *route,
					       const struct packet *p,
					       const struct lb_graft_leg *leg,
					       const struct lb_graft_leg *other)
{
	const struct tcphdr *th = &p->f.th;
	__u32 pair, flow;
	int is_sample;

	if ((p->leg & 1 ? leg : other)->flags & LB_GRAFT_AT_TC)
		return xdp_pass_to_tc(LB_XDP_PASS_FLOW);
	if (xdp_takes_no_samples(route))
		return true;
	pair = xdp_sampled_pair(route);
	flow = LB_XDP_SLOT_FLOW + p->entry * 2 + (p->leg & 1);
	if (p->payload || th->fin)
		is_sample = xdp_sample_data(pair, flow, bpf_ntohl(th->seq), p->payload, th->fin);
	else
		is_sample = th->ack && xdp_sample_ack(pair, flow, bpf_ntohl(th->ack_seq),
						      graft_window_of(p, leg));
	return is_sample || !(pair & XDP_ON_TRIAL) || xdp_pass_to_tc(LB_XDP_PASS_PAIR);
}

/* The same for a datagram from <leg> of the flow <f> in <entry>. */
static __always_inline bool xdp_admits_datagram(const struct xdp_route *route,
						const struct lb_udp_flow *f, __u32 entry, __u32 leg)
{
	__u32 pair;

	if (xdp_takes_no_samples(route))
		return true;
	pair = xdp_sampled_pair(route);
	return xdp_sample_datagram(pair, LB_XDP_SLOT_FLOW + entry * 2 + leg, f->begin_ns,
				   leg ? f->side[0].datagrams : f->side[1].datagrams) ||
	       !(pair & XDP_ON_TRIAL) || xdp_pass_to_tc(LB_XDP_PASS_PAIR);
}

#endif
