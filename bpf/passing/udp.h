/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Who has the UDP flow of a client: this node by its table, or peers by the filter of
 * include/lb/passing_filter.h. Sizes of 1 are set by the daemon. Without UDP rules they stay, and
 * no node has any flow.
 */
#ifndef LB_BPF_PASSING_UDP_H
#define LB_BPF_PASSING_UDP_H

#include <lb/passing_filter.h>

#include "lib/clones.h"
#include "udp/table.h"

/* The size of the filter, and whether a daemon serves the UDP flows. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32);
	__type(value, struct lb_filter_meta);
} lb_filter_meta SEC(".maps");

/* The UDP flows that peers have announced. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(map_flags, BPF_F_MMAPABLE);
	__type(key, __u32); /* lb_filter_bucket_of() */
	__type(value, struct lb_filter_bucket);
} lb_filter SEC(".maps");

/*
 * Whether tc_udp has made this datagram as a copy of another (lib/clones.h). The original has come
 * first, so it is decided already that the client is this node's.
 */
static __always_inline bool passing_udp_is_copy(const struct __sk_buff *skb)
{
	return skb->tc_index == UDP_COPY || skb->tc_index == UDP_ADMITTED;
}

_Static_assert(__builtin_offsetof(struct lb_udp_key, variant) ==
		       __builtin_offsetof(struct lb_passing_key, protocol),
	       "the keys differ only in their last member");

/* Whether this node has an open flow with <key>. Not static: the verifier checks it once. */
__noinline int passing_has_udp(const struct lb_passing_key *key)
{
	const struct lb_filter_meta *filter = udp_element_of(&lb_filter_meta, 0);
	const struct lb_udp_meta *table = udp_element_of(&lb_udp_meta, 0);
	struct udp_found found = {};
	struct lb_udp_key in_table;
	__u64 until_ns;

	if (!key || !filter || !table || !table->buckets)
		return false;
	until_ns = UDP_READ(filter->served_until_ns);
	if (until_ns && bpf_ktime_get_coarse_ns() > until_ns)
		return false;
	__builtin_memcpy(&in_table, key, sizeof(in_table));
	in_table.variant = 0;
	return udp_find(&in_table, lb_udp_hash(&in_table, table->secret), table->buckets, 0,
			&found);
}

/* Returns a bit for each peer that has announced the flow with <key>. Not static, as above. */
__noinline __u32 passing_udp_peers(const struct lb_passing_key *key)
{
	const struct lb_filter_meta *filter = udp_element_of(&lb_filter_meta, 0);
	const struct lb_filter_bucket *b;
	__u64 hash;

	if (!key || !filter)
		return 0;
	hash = lb_filter_hash(key);
	b = udp_element_of(&lb_filter, lb_filter_bucket_of(hash, filter->bits));
	return b ? lb_filter_peers(b, hash) : 0;
}

#endif
