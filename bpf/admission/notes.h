/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Notes refused clients for the daemon's log: see struct lb_admit_notes. */
#ifndef LB_BPF_ADMISSION_NOTES_H
#define LB_BPF_ADMISSION_NOTES_H

#include <linux/bpf.h>

#include <bpf/bpf_helpers.h>

#include <lb/admit.h>
#include <lb/hash.h>

/* Some clients that were refused in the last second. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_admit_notes);
} lb_admit_notes SEC(".maps");

static __always_inline void notes_add(const __be32 addr[4], __u32 rule, __u32 verdict)
{
	__u32 zero = 0;
	struct lb_admit_notes *notes = bpf_map_lookup_elem(&lb_admit_notes, &zero);
	struct lb_admit_note *n;
	__u64 hash;

	if (!notes)
		return;
	hash = lb_hash_mix((__u64)(rule ^ notes->round << 16) << 32 |
			   (addr[0] ^ addr[1] ^ addr[2] ^ addr[3]));
	n = &notes->all[hash % LB_ADMIT_NOTES];
	if (*(volatile __u32 *)&n->verdict ||
	    __sync_val_compare_and_swap(&n->verdict, LB_ADMIT_PASSED, LB_ADMIT_NOTE_BUSY))
		return;
	n->client.rule = rule;
	__builtin_memcpy(n->client.addr, addr, sizeof(n->client.addr));
	__sync_val_compare_and_swap(&n->verdict, LB_ADMIT_NOTE_BUSY, verdict);
}

#endif
