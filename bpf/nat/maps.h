/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The pinned tables of the path `nat` (include/lb/nat.h), which tc_graft and tc_nat share. */
#ifndef LB_BPF_NAT_MAPS_H
#define LB_BPF_NAT_MAPS_H

#include <lb/atomics.h>
#include <lb/nat.h>

#include "graft/maps.h"

/* Sizes of 1 are placeholders: the daemon sets them before load. */

/* What the flow of each entry needs while it opens, and at its end. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* entry */
	__type(value, struct lb_nat_side);
} lb_nat_sides SEC(".maps");
CHUNKS_DIRECTORY(lb_nat_side_dir);
/* This is only the first chunk. nat_side_of() finds the sides of all chunks. */
#pragma GCC poison lb_nat_sides

/* The first chunk of the backends: see CHUNKS in lb/nat_rule.h. */
struct nat_backend_chunk {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_NAT_BACKENDS_CHUNK);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_nat_backend);
} lb_nat_backends SEC(".maps");

/* The directory of all chunks of backends. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, LB_NAT_BACKENDS_CHUNKS);
	__type(key, __u32);
	__array(values, struct nat_backend_chunk);
} lb_nat_chunks SEC(".maps");

/* Each rule's method, picks and rates. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, LB_NAT_RULES_MAX);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_nat_rule);
} lb_nat_rules SEC(".maps");

/* Records of flows that have ended, and notices for the daemon. */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, LB_NAT_RING_BYTES);
} lb_nat_ring SEC(".maps");

/* Connections, by what became of them. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_NAT_COUNT_FIRST);
	__type(key, __u32); /* enum lb_nat_counter */
	__type(value, __u64);
} lb_nat_count SEC(".maps");

/* The counters that later versions have added. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, LB_NAT_COUNT_SECOND);
	__type(key, __u32); /* enum lb_nat_counter - LB_NAT_COUNT_FIRST */
	__type(value, __u64);
} lb_nat_count2 SEC(".maps");

/*
 * The programs that tc_graft calls. It must be pinned: the kernel empties it when no process has it
 * open and no pin holds it.
 */
struct {
	__uint(type, BPF_MAP_TYPE_PROG_ARRAY);
	__uint(max_entries, LB_NAT_PROGRAM_MAX_);
	__type(key, __u32); /* enum lb_nat_program */
	__type(value, __u32);
} lb_nat_programs SEC(".maps");

/* The rule that listens on an address and port. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, LB_NAT_LISTENERS_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_nat_listener);
	__type(value, __u32); /* rule */
} lb_nat_listen SEC(".maps");

/* The route of answers to a prefix of clients. */
struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(max_entries, LB_NAT_ROUTES_MAX);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct lb_nat_prefix);
	__type(value, struct lb_nat_route);
} lb_nat_ways SEC(".maps");

/* The entries that new flows may take. */
struct {
	__uint(type, BPF_MAP_TYPE_QUEUE);
	__uint(max_entries, 1);
	__type(value, __u32); /* entry */
} lb_nat_free SEC(".maps");

/* When a SYN was left to the listener. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, __u64);   /* nat_hash_id() */
	__type(value, __u64); /* CLOCK_MONOTONIC */
} lb_nat_up SEC(".maps");

/* The path's settings and state. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_nat_config);
} lb_nat_config SEC(".maps");

static __always_inline void nat_count(__u32 which)
{
	__u32 later = which - LB_NAT_COUNT_FIRST;
	__u64 *n = which < LB_NAT_COUNT_FIRST ? bpf_map_lookup_elem(&lb_nat_count, &which) : NULL;

	if (!n)
		n = bpf_map_lookup_elem(&lb_nat_count2, &later);
	if (n)
		++*n;
}

static __always_inline struct lb_nat_config *nat_config_of(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_nat_config, &zero);
}

static __always_inline struct lb_nat_backend *nat_backend_of(__u32 index)
{
	if (index >= LB_NAT_BACKENDS_MAX)
		return NULL;
	return chunks_entry_of(&lb_nat_chunks, LB_NAT_BACKENDS_CHUNK, index);
}

static __always_inline struct lb_nat_side *nat_side_of(__u32 entry)
{
	return chunks_entry_of(&lb_nat_side_dir, 1u << graft_chunk_bits, entry);
}

static __always_inline struct lb_nat_rule *nat_rule_of(__u32 index)
{
	return bpf_map_lookup_elem(&lb_nat_rules, &index);
}

#endif
