/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Answers a SYN with a TCP reset, so that its client need not wait for an answer. The SYN itself
 * becomes the reset. It leaves through the interface that the SYN came from, to the host or router
 * that sent it: this needs no route, and costs no look-up. Where packets to the client take another
 * route, and that router does not forward the reset, the client repeats its SYN as after a drop.
 *
 * The source of a SYN may be forged. So the answer is never longer than the SYN, there is one at
 * most, and each CPU sends a limited number per second.
 *
 * Contract: a packet that cannot be answered stays unanswered. These are IPv4 packets with options
 * and IPv6 packets with extension headers.
 */
#ifndef LB_BPF_ADMISSION_RESET_H
#define LB_BPF_ADMISSION_RESET_H

#include "lib/reset.h"

#define RESET_SLOT_BITS 27   /* 2^27 ns: 134 ms */
#define RESET_SLOT_MAX  1000 /* resets that a CPU sends in this time */

struct reset_slot {
	__u64 number;
	__u64 sent;
};

/* How many resets this CPU has sent lately. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct reset_slot);
} lb_admit_resets SEC(".maps");

/* Whether this CPU may send one more reset. Counts it. */
static __always_inline bool reset_is_due(void)
{
	__u64 number = bpf_ktime_get_coarse_ns() >> RESET_SLOT_BITS;
	__u32 zero = 0;
	struct reset_slot *slot = bpf_map_lookup_elem(&lb_admit_resets, &zero);

	if (!slot)
		return false;
	if (slot->number != number) {
		slot->number = number;
		slot->sent = 0;
	}
	return slot->sent++ < RESET_SLOT_MAX;
}

#endif
