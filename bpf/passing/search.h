/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The search for the owner of a flow that this node lacks. It goes round the ring of peers, from
 * the one that was asked last. That memory moves on only when its peer sends a packet back, so it
 * settles at the owner however many packets are under way.
 */
#ifndef LB_BPF_PASSING_SEARCH_H
#define LB_BPF_PASSING_SEARCH_H

#include "lib/ban.h"
#include "passing/fragments.h"
#include "passing/local.h"

/* --- rings: see lb_passing_network.ring ------------------------------------------------------- */

/* Both places that <peers> can have in a ring. */
static __always_inline __u64 ring_places(__u32 peers)
{
	return (__u64)peers << LB_PASSING_PEERS | peers;
}

static __always_inline bool ring_has(__u64 ring, __u32 slot)
{
	return slot < LB_PASSING_PEERS && ring & ring_places(1u << slot);
}

static __always_inline __u32 ring_first(__u64 ring)
{
	__u64 below = (ring & -ring) - 1;

	asm volatile("" : "+r"(below)); /* clang would count the zeros with a table */
	return (__u32)__builtin_popcountll(below) % LB_PASSING_PEERS;
}

/* The slot that follows <place> in a ring that is not empty. */
static __always_inline __u32 ring_after(__u64 ring, __u32 place)
{
	return ring_first((ring & ~1ull << place) ?: ring);
}

static __always_inline __u32 ring_next(__u64 ring, __u32 slot)
{
	return ring_after(ring, ring >> slot & 1 ? slot : slot + LB_PASSING_PEERS);
}

/* --- the search ------------------------------------------------------------------------------- */

struct passing_search {
	__u64 key;    /* in lb_pass_owners */
	__u64 ring;   /* without the peers that cannot have the flow */
	__u32 silent; /* likewise */
	__u32 held;   /* LB_PASSING_HELD or 0 */
	bool unsure;
	bool ended; /* a result: a peer has had the flow until now */
};

/* The next step of a search. */
struct passing_step {
	__u32 slot; /* PASSING_NOBODY: the packet is dropped, unless it is UNCLAIMED */
	__u32 code;
	__u32 counter;
};
#define PASSING_END(why) ((struct passing_step){PASSING_NOBODY, 0, LB_PASSING_COUNT_##why})

static __always_inline __u32 search_now(void)
{
	return (__u32)(bpf_ktime_get_coarse_ns() >> LB_PASSING_SINCE_BITS);
}

static __always_inline void search_remember(const struct passing_search *s, __u32 slot)
{
	const struct lb_passing_owner owner = {slot, search_now()};

	bpf_map_update_elem(&lb_pass_owners, &s->key, &owner, BPF_ANY);
}

/* No peer that answers has the flow. */
static __always_inline struct passing_step search_end(struct lb_passing_state *state,
						      const struct passing_search *s)
{
	__u32 slot;

	if (s->held)
		return PASSING_END(HELD);
	if (!s->silent)
		return s->unsure ? PASSING_END(HELD) : PASSING_END(UNCLAIMED);
	if (!passing_may(&state->questions, LB_PASSING_SLACK_NS))
		return PASSING_END(LIMITED);
	/* The peer may only be stalled. If it sends the packet back, this code ends the search. */
	slot = ring_after(s->silent, bpf_get_prandom_u32() % LB_PASSING_PEERS);
	return (struct passing_step){slot, LB_PASSING_HELD | LB_PASSING_LAST,
				     LB_PASSING_COUNT_ASKED};
}

/* The packet comes from its client. */
static __always_inline struct passing_step search_begin(struct lb_passing_state *state,
							const struct passing_packet *p,
							const struct passing_search *s)
{
	const __u32 code = s->held | LB_PASSING_FIRST;
	const struct lb_passing_owner *known;
	__u32 slot;

	if (!s->ring)
		return search_end(state, s);
	slot = ring_first(s->ring);
	known = bpf_map_lookup_elem(&lb_pass_owners, &s->key);
	if (known) {
		__u32 owner = PASSING_READ(known->slot);

		if (ring_has(s->ring, owner))
			return (struct passing_step){owner, code, LB_PASSING_COUNT_PASSED};
		if (owner == PASSING_NOBODY && p->ip.fragment) {
			bpf_map_delete_elem(&lb_pass_owners, &s->key);
			return search_end(state, s);
		}
	}
	/* A single peer has announced the UDP flow. */
	if (p->key.protocol == IPPROTO_UDP && !(s->ring & (s->ring - 1)))
		return (struct passing_step){slot, code, LB_PASSING_COUNT_PASSED};
	if (!passing_may(&state->questions, 0))
		return PASSING_END(LIMITED);
	search_remember(s, slot);
	return (struct passing_step){slot, code, LB_PASSING_COUNT_ASKED};
}

/* A peer has sent the packet back. */
static __always_inline struct passing_step search_go_on(struct lb_passing_state *state,
							const struct passing_packet *p,
							struct passing_search *s)
{
	__u32 asked = p->ip.hop_limit & LB_PASSING_COUNT, slot;
	struct lb_passing_owner *known = bpf_map_lookup_elem(&lb_pass_owners, &s->key);

	/* The ring has changed meanwhile, so the count proves nothing. */
	if (!ring_has(s->ring, p->peer))
		return PASSING_END(HELD);
	if (asked >= (__u32)__builtin_popcountll(s->ring) || asked == LB_PASSING_LAST) {
		/* The memory of a stray lasts only as long as its search. */
		s->ended =
			known && known->slot != PASSING_NOBODY && search_now() - known->since > 1;
		/* The other fragments of a new UDP client are lost. Its next datagram stays. */
		if (p->ip.fragment)
			search_remember(s, PASSING_NOBODY);
		else
			bpf_map_delete_elem(&lb_pass_owners, &s->key);
		return search_end(state, s);
	}
	if (!passing_may(&state->questions, LB_PASSING_SLACK_NS)) {
		bpf_map_delete_elem(&lb_pass_owners, &s->key);
		return PASSING_END(LIMITED);
	}
	slot = ring_next(s->ring, p->peer);
	if (known && known->slot == p->peer)
		known->slot = slot;
	return (struct passing_step){slot, s->held | (asked + 1) % LB_PASSING_PEERS,
				     LB_PASSING_COUNT_ASKED};
}

/* Asks the next of <peers> on the network <n>. Returns the program's verdict. */
static __always_inline int passing_search(struct __sk_buff *skb, struct lb_passing_state *state,
					  const struct lb_passing_network *n,
					  const struct passing_packet *p, __u32 peers)
{
	const __u64 ring = PASSING_READ(n->ring) & ring_places(peers);
	/* Only a peer that has announced a UDP flow can be missing from its search. */
	const bool may_miss =
		p->key.protocol == IPPROTO_TCP || peers & ~(__u32)(ring | ring >> LB_PASSING_PEERS);
	struct passing_search s = {
		.key = p->hash + state->epoch,
		.ring = ring,
		.silent = PASSING_READ(n->silent) & peers,
		.held = passing_held(p),
		.unsure = may_miss ? n->unsure : n->udp_waits,
	};
	const struct passing_step step =
		passing_is_passed(p) ? search_go_on(state, p, &s) : search_begin(state, p, &s);

	if (step.slot != PASSING_NOBODY) {
		passing_note_piece(state, p, step.slot);
		return passing_send_to(skb, p, n, step.slot, step.code, step.counter);
	}
	if (step.counter != LB_PASSING_COUNT_UNCLAIMED)
		return passing_count(step.counter, TC_ACT_SHOT);
	/* No rule has this index, so only the bans for all rules count. */
	if (p->th.ack && !ban_holds(LB_BAN_RULES_MAX, p->key.client) &&
	    passing_may_reset(state, p, s.ended))
		return passing_reset(skb, p);
	return passing_deliver(skb, p, LB_PASSING_COUNT_UNCLAIMED);
}

#endif
