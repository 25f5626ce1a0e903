/* SPDX-License-Identifier: MIT */
/*
 * The filter says which peers have announced a UDP flow
 * (userspace/cluster/passing/conversations.h). No datagram shows whether it is its client's first,
 * so tc_passing asks only these peers.
 *
 * A flow is known by a hash of 40 bits. Its highest bits select a bucket, and a slot there has the
 * others and the number of the peer. So a datagram costs one cache line, however many peers there
 * are, and an ended flow can be removed at once.
 *
 * A new client is taken for a peer's in two cases. Its datagram then comes back from that peer.
 *  - It has the hash of a flow. With a million announced flows, one client in a million does.
 *  - Its bucket has overflowed. That hits 5 clients in a million if the buckets have 4 flows on
 *    average, 0.8 % with 8, and 53 % with 16. lb_filter_bits_for() makes room for 8.
 * A client that computes hashes can cause both, but it cannot hide a flow.
 *
 * One thread of the daemon writes the filter. It never moves a slot, so the program needs no lock.
 */
#ifndef LB_PASSING_FILTER_H
#define LB_PASSING_FILTER_H

#include <lb/passing_key.h>

#define LB_FILTER_PEERS     32u
#define LB_FILTER_HASH_BITS 40u
/* The filter has 2^bits buckets: from 1 MiB to 256 MiB. */
#define LB_FILTER_BITS_MIN 14u
#define LB_FILTER_BITS_MAX 22u
#define LB_FILTER_SLOTS    15u
#define LB_FILTER_LOAD     8u

/* A slot is 0, or: 1 | peer, 5 bits | the low bits of the hash. */
#define LB_FILTER_LOW_BITS  (LB_FILTER_HASH_BITS - LB_FILTER_BITS_MIN)
#define LB_FILTER_LOW_MASK  ((1u << LB_FILTER_LOW_BITS) - 1)
#define LB_FILTER_PEER_MASK ((LB_FILTER_PEERS - 1) << LB_FILTER_LOW_BITS)
#define LB_FILTER_USED      0x80000000u

struct lb_filter_bucket {
	__u32 slot[LB_FILTER_SLOTS];
	__u32 overflowed; /* a bit for each peer that has flows for which no slot was free */
};
_Static_assert(sizeof(struct lb_filter_bucket) == 64, "a cache line");

/* Each daemon has its own. All zero: the filter has one empty bucket. */
struct lb_filter_meta {
	/*
	 * CLOCK_MONOTONIC; 0: no limit. The daemon keeps renewing it. Afterwards the flows that
	 * need a daemon count as ended, because none is left to end them.
	 */
	__u64 served_until_ns;
	__u32 bits;
	__u32 pad;
};

/* The bits of a filter for so many <flows> of all peers together. */
static inline __u32 lb_filter_bits_for(__u64 flows)
{
	__u32 bits = LB_FILTER_BITS_MIN;

	while (bits < LB_FILTER_BITS_MAX && (__u64)LB_FILTER_LOAD << bits < flows)
		bits++;
	return bits;
}

/* One look-up serves all peers, so all nodes have the same seed. */
static inline __u64 lb_filter_hash(const struct lb_passing_key *key)
{
	return lb_passing_hash(key, 0x6c62207564702031ull) >> (64 - LB_FILTER_HASH_BITS);
}

static inline __u32 lb_filter_bucket_of(__u64 hash, __u32 bits)
{
	return (__u32)(hash >> (LB_FILTER_HASH_BITS - bits));
}

static inline __u32 lb_filter_slot_for(__u64 hash, __u32 peer)
{
	return LB_FILTER_USED | peer << LB_FILTER_LOW_BITS | ((__u32)hash & LB_FILTER_LOW_MASK);
}

static inline __u32 lb_filter_peer_of(__u32 slot)
{
	return (slot & LB_FILTER_PEER_MASK) >> LB_FILTER_LOW_BITS;
}

/* Returns a bit for each peer that may have the flow with <hash>, whose bucket is <b>. */
static inline __u32 lb_filter_peers(const struct lb_filter_bucket *b, __u64 hash)
{
	__u32 wanted = lb_filter_slot_for(hash, 0), peers = 0;

	for (__u32 i = 0; i < LB_FILTER_SLOTS; i++) {
		__u32 slot = ((const volatile __u32 *)b->slot)[i];

		if ((slot & ~LB_FILTER_PEER_MASK) == wanted)
			peers |= 1u << lb_filter_peer_of(slot);
	}
	return peers | *(const volatile __u32 *)&b->overflowed;
}

#endif
