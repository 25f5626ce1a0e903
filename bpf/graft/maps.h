/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The tables of grafts (include/lb/graft.h), which tc_graft and tc_nat share. */
#ifndef LB_BPF_GRAFT_MAPS_H
#define LB_BPF_GRAFT_MAPS_H

#include <lb/atomics.h>
#include <lb/flow_end.h>
#include <lb/graft.h>

#include "lib/chunks.h"

/* Sizes are placeholders: the daemon sets them before load. */

/* The entry and leg of an arriving IPv4 packet. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 2);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_graft_v4);
	__type(value, __u32); /* entry * 2 + leg */
} lb_graft_v4 SEC(".maps");

/* The same for IPv6. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 2);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_graft_v6);
	__type(value, __u32);
} lb_graft_v6 SEC(".maps");

/* The first chunk of the entries. graft_of() finds those of all chunks. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* entry */
	__type(value, struct lb_graft);
} lb_grafts SEC(".maps");
CHUNKS_DIRECTORY(lb_graft_dir);
#pragma GCC poison lb_grafts

/* The daemon sets it before load, if the table has more than one chunk. */
const volatile __u32 graft_chunk_bits = LB_GRAFT_ENTRIES_BITS;

/* Entries that the daemon has to check (struct lb_graft_event). */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, LB_GRAFT_RING_BYTES);
} lb_graft_ring SEC(".maps");

/* The version and size of the tables. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_graft_meta);
} lb_graft_meta SEC(".maps");

/* Packets, by what became of them. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_GRAFT_COUNT_MAX_);
	__type(key, __u32); /* enum lb_graft_counter */
	__type(value, __u64);
} lb_graft_count SEC(".maps");

/* The gateways that legs name. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_GRAFT_HOPS_MAX);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_graft_gateway);
} lb_graft_hops SEC(".maps");

static __always_inline void graft_count(__u32 which)
{
	__u64 *n = bpf_map_lookup_elem(&lb_graft_count, &which);

	if (n)
		++*n;
}

static __always_inline struct lb_graft_meta *graft_meta_of(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_graft_meta, &zero);
}

static __always_inline struct lb_graft *graft_of(__u32 entry)
{
	return chunks_entry_of(&lb_graft_dir, 1u << graft_chunk_bits, entry);
}

/*
 * Returns the entry that <index> names, and sets *leg. <index> is a value of lb_graft_v4 or
 * lb_graft_v6; when it is NULL, so is the result.
 */
static __always_inline struct lb_graft *graft_entry_of(const __u32 *index, __u32 *leg)
{
	__u32 entry;

	if (!index)
		return NULL;
	*leg = *index & 1;
	entry = *index >> 1;
	return graft_of(entry);
}

/* Sets flag <f> of <leg>. True when it was not set before; only one CPU gets that answer. */
static __always_inline bool graft_set_flag(struct lb_graft_leg *leg, __u32 f)
{
	return !(leg->flags & f) && !(__sync_fetch_and_or(&leg->flags, f) & f);
}

#endif
