/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The table of UDP flows (include/lb/udp.h) and the search in it, at any hook. The daemon sets the
 * sizes.
 */
#ifndef LB_BPF_UDP_TABLE_H
#define LB_BPF_UDP_TABLE_H

#include <lb/udp.h>

#include "lib/hook.h"

/* The size of the table of flows, its secret and its epoch. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_udp_meta);
} lb_udp_meta SEC(".maps");

/* The entries whose keys have a hash. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* lb_udp_bucket_of() */
	__type(value, struct lb_udp_bucket);
} lb_udp_index SEC(".maps");

/* The flows. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* entry */
	__type(value, struct lb_udp_flow);
} lb_udp_flows SEC(".maps");

/*
 * A function that tc_udp needs in several places is not static, so that the verifier checks it
 * once. xdp_udp saves the call.
 */
#ifndef UDP_STEP
#define UDP_STEP __noinline
#endif

#define UDP_READ(word) (*(volatile typeof(word) *)&(word))
/*
 * BPF before Linux 6.15 has no load with acquire semantics. A compare-and-swap that fails orders
 * nothing on ARMv8.0 (emit_ll_sc_atomic).
 */
#define UDP_ACQUIRE(word) __sync_fetch_and_add(&(word), 0)

static __always_inline void *udp_element_of(void *array, __u32 index)
{
	return bpf_map_lookup_elem(array, &index);
}

struct udp_found {
	__u64 state; /* under which the key was read */
	__u32 entry, leg;
};

/*
 * Whether the entry in <ret> takes datagrams with <key>, on the leg in <ret>. Sets the
 * state in <ret>.
 */
UDP_STEP int udp_is_of(const struct lb_udp_key *key, struct udp_found *ret)
{
	struct lb_udp_flow *f = key && ret ? udp_element_of(&lb_udp_flows, ret->entry) : NULL;

	if (!f)
		return false;
	/* For U3 the key must be read after the state. */
	ret->state = UDP_ACQUIRE(f->state);
	return lb_udp_takes(ret->state, ret->leg) &&
	       lb_udp_key_equal(ret->leg ? &f->side[1].key : &f->side[0].key, key);
}

/* Looks for a flow that takes datagrams from <leg> with <key>, whose lb_udp_hash() is <hash>. */
UDP_STEP int udp_find(const struct lb_udp_key *key, __u64 hash, __u32 buckets, __u32 leg,
		      struct udp_found *ret)
{
	const struct lb_udp_bucket *b;
	__u32 tag;

	if (!key || !ret)
		return false;
	b = udp_element_of(&lb_udp_index, lb_udp_bucket_of(hash, buckets, leg));
	tag = lb_udp_tag(hash);
	ret->leg = leg;
	for (__u32 i = 0; b && i < LB_UDP_SLOTS; i++) {
		__u32 slot = UDP_READ(b->slot[i]);

		if (!lb_udp_slot_has(slot, tag))
			continue;
		ret->entry = slot ^ tag;
		if (udp_is_of(key, ret))
			return true;
	}
	return false;
}

#endif
