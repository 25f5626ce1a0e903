/* SPDX-License-Identifier: MIT */
/* Sizes in the contract between the BPF programs and the daemon. */
#ifndef LB_LIMITS_H
#define LB_LIMITS_H

/*
 * Most pairs (one for each flow) that the sockmap carrier can hold. The daemon may ask for fewer.
 */
#define LB_SOCKMAP_PAIRS_MAX 65536u
/* Most chunks of an array that grows (userspace/kernel/chunks.h). */
#define LB_CHUNKS_MAX 16u
/* A chunk of lb_gates has at least so many entries, two for each flow, if the table has. */
#define LB_GATES_CHUNK_MIN 2048u

/* Bytes of one worker's event ring: a power of two and a multiple of the page size. */
#define LB_RING_BYTES (64u * 1024u)

/* Most bytes that a sockmap leg may have in its send queue and on the way to it, with overhead. */
#define LB_SNDBUF_BYTES (2u * 1024u * 1024u)

/* The program wakes the daemon for every 1 << n bytes handed to userspace and not yet written. */
#define LB_OWED_TOLD_SHIFT 19

/* Most buckets of all bandwidth limits together. A bucket has 64 bytes. */
#define LB_BUCKETS_MAX 262144u

#define LB_WORKERS_MAX 256u

#endif
