/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Finds the flow of a datagram, and notes the datagram in it. At any hook. */
#ifndef LB_BPF_UDP_FLOW_H
#define LB_BPF_UDP_FLOW_H

#include "udp/maps.h"
#include "udp/read.h"

/* How often the program tries to count at a gate while others change it. */
#define UDP_GATE_TRIES 4

struct udp_found {
	__u64 state; /* under which the key was read */
	__u32 entry, leg;
};

/*
 * Whether the entry in <ret> takes datagrams with the key of <p>, on the leg in <ret>. Sets the
 * state in <ret>.
 */
UDP_STEP int udp_is_of(const struct udp_packet *p, struct udp_found *ret)
{
	struct lb_udp_flow *f = p && ret ? udp_element_of(&lb_udp_flows, ret->entry) : NULL;

	if (!f)
		return false;
	/* For U3 the key must be read after the state. */
	ret->state = UDP_ACQUIRE(f->state);
	return lb_udp_takes(ret->state, ret->leg) &&
	       lb_udp_key_equal(ret->leg ? &f->side[1].key : &f->side[0].key, &p->key);
}

/* Looks for a flow that takes <p> from <leg>. */
UDP_STEP int udp_find(const struct udp_packet *p, __u32 buckets, __u32 leg, struct udp_found *ret)
{
	const struct lb_udp_bucket *b;
	__u32 tag;

	if (!p || !ret)
		return false;
	b = udp_element_of(&lb_udp_index, lb_udp_bucket_of(p->hash, buckets, leg));
	tag = lb_udp_tag(p->hash);
	ret->leg = leg;
	for (__u32 i = 0; b && i < LB_UDP_SLOTS; i++) {
		__u32 slot = UDP_READ(b->slot[i]);

		if (!lb_udp_slot_has(slot, tag))
			continue;
		ret->entry = slot ^ tag;
		if (udp_is_of(p, ret))
			return true;
	}
	return false;
}

static __always_inline void udp_note_seen(struct lb_udp_side *from)
{
	if (!from->seen)
		from->seen = 1;
}

/* Whether the backend gets this flow's datagrams with the addresses that the flow has for them. */
static __always_inline bool udp_is_proven(const struct lb_udp_flow *f)
{
	return f->side[1].proof == LB_UDP_UNTRANSLATED || f->side[1].seen;
}

static __always_inline bool udp_gate_is_open(__u32 gate, __u32 epoch)
{
	return gate == epoch && gate & LB_UDP_GATE_EPOCH;
}

/* Whether the gate of <from> is open. If it is not, or if not <proven>, <count> more wait there. */
static __always_inline bool udp_passes_gate(struct lb_udp_side *from, __u32 epoch, bool proven,
					    __u32 count)
{
	for (int i = 0; i < UDP_GATE_TRIES; i++) {
		__u32 gate = UDP_READ(from->gate), waiting = lb_udp_gate_waiting(gate);

		if (udp_gate_is_open(gate, epoch) && proven)
			return true;
		if (waiting >= LB_UDP_WAITING_MAX ||
		    __sync_val_compare_and_swap(&from->gate, gate, waiting + count) == gate)
			break;
	}
	return false;
}

/* Tells the daemon that <entry> is ANSWERED. If the ring is full, its next visit finds that. */
static __always_inline void udp_report(struct lb_udp_shared *shared, __u32 entry)
{
	bpf_ringbuf_output(&lb_udp_ring, &entry, sizeof(entry), BPF_RB_NO_WAKEUP);
	/* Only a record can wake the daemon, so it gets this one twice. */
	if (!UDP_READ(shared->polls) && !__sync_lock_test_and_set(&shared->polls, 1))
		bpf_ringbuf_output(&lb_udp_ring, &entry, sizeof(entry), BPF_RB_FORCE_WAKEUP);
}

/* Notes <p> in its flow. False: the flow has just ended, and nothing is noted. */
static __always_inline bool udp_note(struct lb_udp_flow *f, const struct udp_found *found,
				     const struct udp_packet *p, struct lb_udp_shared *shared)
{
	enum lb_udp_verdict verdict = lb_udp_advance(f, found->state, found->leg, p->count);
	struct lb_udp_side *from = found->leg ? &f->side[1] : &f->side[0];

	if (verdict == LB_UDP_MISSED)
		return false;
	from->left = LB_UDP_PASS_NONE;
	from->forwarded = LB_UDP_LATELY;
	lb_udp_count(f, found->leg, p->count, p->bytes, p->size, bpf_ktime_get_ns());
	if (verdict == LB_UDP_TAKEN_LAST)
		udp_report(shared, found->entry);
	return true;
}

#endif
