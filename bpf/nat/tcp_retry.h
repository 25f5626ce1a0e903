/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Moves a flow whose handshake is not complete to another port, or to the next backend. */
#ifndef LB_BPF_NAT_TCP_RETRY_H
#define LB_BPF_NAT_TCP_RETRY_H

#include "nat/ports.h"
#include "nat/rule_limit.h"
#include "nat/tcp_syn.h"

enum nat_moved {
	NAT_STAYS, /* there is no other backend, or no try left */
	NAT_MOVED,
	NAT_NEEDS_DAEMON, /* there is another backend, but only for the daemon */
};

/* nat_hash_client() of the peer that <leg> leads to. Not static: the verifier checks it once. */
__noinline __u64 nat_hash_leg(const struct lb_graft_leg *leg)
{
	if (!leg)
		return 0;
	return lb_hash(leg->daddr, leg->fixed & LB_GRAFT_IPV6 ? 16 : 4);
}

/* Whether only the daemon can judge a failure of the flow's backend: PORTS in lb/nat_lease.h. */
static __always_inline bool nat_is_portless(const struct lb_nat_side *s)
{
	const struct lb_nat_backend *b = nat_backend_of(s->backend);

	return b && !b->port;
}

/* Counts a failed try at the flow's backend. <how> is an enum lb_nat_failure. */
static __always_inline void nat_note_failure(struct lb_nat_side *s, __u32 how)
{
	struct lb_nat_backend *b = nat_backend_of(s->backend);
	__u32 at = s->failed.count & (LB_NAT_TRIES_MAX - 1);

	if (b)
		__sync_fetch_and_add(&b->failed[how % LB_NAT_FAILURE_MAX_], 1);
	s->failed.backend[at] = s->backend;
	s->failed.how[at] = (__u8)how;
	s->failed.count = at + 1;
}

/*
 * Lets the flow in r->p.entry go to a new port towards <backend>. The caller holds LB_NAT_BUSY.
 * False: there is no port. Not static: the verifier checks it once.
 */
__noinline int nat_change_port(struct __sk_buff *skb, struct nat_scratch *r, __u32 backend,
			       __u64 now)
{
	__u32 entry = r ? r->p.entry : 0;
	struct lb_nat_side *s = nat_side_of(entry);
	struct lb_graft *g = graft_of(entry);
	const struct lb_nat_config *c = nat_config_of();

	if (!r || !s || !g || !c || s->tries >= LB_NAT_TRIES_MAX)
		return false;
	r->aim.now = now;
	r->aim.backend = backend;
	r->aim.entry = entry;
	r->aim.port = g->leg[1].sport;
	/* The SYN's options are fixed, so its segments have to fit on the new route too. */
	r->aim.mss = s->mss;
	nat_origin_of_leg(&g->leg[1], &r->aim.from);
	if (nat_take_port(skb, r))
		return false;
	nat_unhook(&g->leg[0], entry * 2 + 1);
	for (int i = 0; i < 4; i++) {
		g->leg[0].saddr[i] = r->leg.saddr[i];
		g->leg[0].daddr[i] = r->leg.daddr[i];
	}
	g->leg[0].sport = r->leg.sport;
	g->leg[0].dport = r->leg.dport;
	g->leg[0].ifindex = r->leg.ifindex;
	g->leg[0].flags = r->leg.flags;
	if (r->aim.transparent)
		graft_set_flag(&g->leg[1], LB_GRAFT_TRANSPARENT);
	else
		__sync_fetch_and_and(&g->leg[1].flags, ~LB_GRAFT_TRANSPARENT);
	s->tries++;
	s->sent_ns = now;
	nat_set_numbers(g, c, s->isn, now);
	return true;
}

/*
 * Moves the flow in r->p.entry from its backend, which has failed, to another one. <how> is an enum
 * lb_nat_failure. The caller holds LB_NAT_BUSY. Returns an enum nat_moved.
 */
static __always_inline int nat_move(struct __sk_buff *skb, struct nat_scratch *r,
				    struct lb_graft *g, struct lb_nat_side *s, __u64 now, __u32 how)
{
	struct lb_nat_backend *b, *old = nat_backend_of(s->backend);
	struct lb_nat_rule *rule = nat_rule_of(s->rule);
	bool ipv6 = g->leg[0].fixed & LB_GRAFT_IPV6;
	__u32 backend;

	if (!rule || !old || s->failed.count + 1 >= rule->tries)
		return NAT_STAYS;
	if (nat_is_sticky(rule))
		return NAT_NEEDS_DAEMON;
	backend = nat_pick(s->rule, nat_hash_leg(&g->leg[1]), r->p.entry);
	b = nat_backend_of(backend);
	if (!b)
		return NAT_STAYS;
	/* The packet that becomes the SYN may carry the failed connection's entry of conntrack. */
	if (nat_is_tracked_here(nat_lease_of(backend)) ||
	    nat_find_obstacle(backend, ipv6, g->leg[1].sport, now) ||
	    !nat_change_port(skb, r, backend, now)) {
		nat_drop_slot(b);
		return NAT_NEEDS_DAEMON;
	}
	nat_note_move(rule);
	nat_drop_slot(old);
	__sync_fetch_and_add(&old->half, -1);
	nat_note_failure(s, how);
	__sync_fetch_and_add(&b->half, 1);
	__sync_fetch_and_add(&b->begun, 1);
	s->backend = (__u16)backend;
	g->tries = (__u8)(s->failed.count + 1);
	return NAT_MOVED;
}

#endif
