/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Notes a datagram in its flow, and at its gate. At any hook. */
#ifndef LB_BPF_UDP_FLOW_H
#define LB_BPF_UDP_FLOW_H

#include "udp/maps.h"
#include "udp/read.h"

/* How often the program tries to count at a gate while others change it. */
#define UDP_GATE_TRIES 4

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
