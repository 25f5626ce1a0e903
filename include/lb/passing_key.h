/* SPDX-License-Identifier: MIT */
/* What names a client's flow on all nodes of a cluster. */
#ifndef LB_PASSING_KEY_H
#define LB_PASSING_KEY_H

#include <lb/address.h>
#include <lb/hash.h>

/* The addresses of a packet that arrives from the client. */
struct lb_passing_key {
	lb_mapped_ip client, own;
	lb_port client_port, own_port;
	__u32 protocol; /* IPPROTO_TCP or IPPROTO_UDP */
} __attribute__((aligned(8)));
_Static_assert(sizeof(struct lb_passing_key) == 40, "no padding");

/* Nodes exchange these hashes, so the result depends on neither version nor byte order. */
static inline __u64 lb_passing_hash(const struct lb_passing_key *k, __u64 seed)
{
	__u32 ports = LB_BE32(((const __u32 __attribute__((may_alias)) *)k)[8]);
	__u64 h = seed;

	for (int i = 0; i < 4; i++)
		h = lb_hash_mix(h ^ ((__u64)LB_BE32(k->client[i]) << 32 | LB_BE32(k->own[i]))) +
		    seed;
	return lb_hash_mix(h ^ ((__u64)ports << 32 | k->protocol));
}

#endif
