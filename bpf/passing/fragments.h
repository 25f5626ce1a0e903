/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Only the first fragment of a packet has ports, so the others follow it to the first peer that is
 * asked. The packet is lost if that is not the owner, or if a later fragment overtakes the first.
 * The search finds the owner all the same, and the next packet arrives.
 */
#ifndef LB_BPF_PASSING_FRAGMENTS_H
#define LB_BPF_PASSING_FRAGMENTS_H

#include "passing/send.h"

/* Not static: the verifier checks it once. */
__noinline __u64 passing_piece_key(const struct passing_packet *p, __u64 seed)
{
	struct lb_passing_key key;

	if (!p)
		return 0;
	key = p->key;
	key.client_port = (lb_port)(p->ip.id >> 16);
	key.own_port = (lb_port)p->ip.id;
	return lb_passing_hash(&key, seed);
}

/* Notes where a client's first fragment goes. An earlier packet may have had the same id. */
static __always_inline void passing_note_piece(const struct lb_passing_state *state,
					       const struct passing_packet *p, __u32 slot)
{
	__u64 key;

	if (!p->ip.fragment || p->peer != PASSING_NOBODY)
		return;
	key = passing_piece_key(p, state->seed);
	if (slot == PASSING_NOBODY)
		bpf_map_delete_elem(&lb_pass_pieces, &key);
	else
		bpf_map_update_elem(&lb_pass_pieces, &key, &slot, BPF_ANY);
}

static __always_inline int passing_on_later_piece(struct __sk_buff *skb,
						  struct lb_passing_state *state,
						  const struct passing_packet *p)
{
	const struct lb_passing_network *n = passing_network_of(state, skb->ifindex);
	__u64 key = passing_piece_key(p, state->seed);
	const __u32 *slot = bpf_map_lookup_elem(&lb_pass_pieces, &key);

	if (p->peer != PASSING_NOBODY || !n || !slot)
		return passing_deliver(skb, p, LB_PASSING_COUNT_DELIVERED);
	return passing_send_to(skb, p, n, *slot, LB_PASSING_FIRST, LB_PASSING_COUNT_PASSED);
}

#endif
