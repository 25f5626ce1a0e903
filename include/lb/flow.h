/* SPDX-License-Identifier: MIT */
/*
 * A flow is one proxied connection. It is a pair of legs: leg 0 is the connection to the client,
 * leg 1 the connection to the backend. In every table of the sockmap carrier, index = pair * 2 +
 * leg, and index ^ 1 is the other leg of the same flow.
 */
#ifndef LB_FLOW_H
#define LB_FLOW_H

#include <linux/types.h>

enum lb_leg_index {
	LB_LEG_CLIENT = 0,
	LB_LEG_BACKEND = 1,
};

/*
 * Whether the kernel or the daemon carries the bytes that arrive on a leg ("the source") to the
 * other leg ("the sink").
 *
 *                    sink cannot take the bytes now
 *          KERNEL ------------------------------------> USER
 *             ^        (program; one ring event)          |
 *             |                                           |
 *             +-------------------------------------------+
 *               next skb after user_done == passed (program)
 *
 * A direction with a bandwidth limit also goes to USER when its budget is used up (lb/bucket.h).
 * The program charges what it redirects, the daemon what it reads.
 *
 * The program runs under the source socket's lock, so both arrows are race-free: nothing can be
 * passed or redirected while the decision is made.
 */
enum lb_gate_mode {
	LB_GATE_USER = 0,
	LB_GATE_KERNEL = 1,
};

/* The gate of one direction, named by the index of its source leg. All counts are payload bytes. */
struct lb_gate {
	/* Once the leg is inserted, only the program writes this cache line. The daemon prepares it
	 * before. */
	__u64 redirected; /* handed to the sink's socket in the kernel */
	__u64 passed;     /* handed to userspace: the daemon's recv(2) gets them */
	__u64 last_ns;    /* CLOCK_MONOTONIC of the last skb: it tells who has sent last */
	__u32 mode;       /* enum lb_gate_mode */
	/* The sink's write_seq - (u32)(redirected + user_done) at the last change to
	 * LB_GATE_KERNEL. */
	__u32 base;
	__u32 episodes; /* how often bytes began to go through the daemon */
	__u32 worker;   /* the worker whose ring gets the events; set by the daemon */
	__u32 next_seq; /* the source's sequence number after the last byte that the program saw */
	__u32 judged;   /* 1: the program has seen a byte, so next_seq is valid */
	/* the program could not keep the stream whole: the daemon resets the flow */
	__u32 broken;
	/* The indexes of the buckets that the bytes are charged to; LB_BUCKET_NONE: none. Set by
	 * the daemon. */
	__u32 bucket[2];
	__u32 urgent_seq; /* the source's sequence number of the urgent byte at <urgent_at> */
	/* The daemon writes this cache line, except for two members: the program writes <first_ns>
	 * once, and <urgent_at> when urgent data comes. */
	__u64 user_done; /* how many of the <passed> bytes the daemon has written to the sink */
	/* CLOCK_MONOTONIC of the first byte that the program saw; 0: none yet. It is the source's
	 * first byte, unless the daemon moved some before. */
	__u64 first_ns;
	/* The position in <passed> behind the last urgent byte; 0: there was none. The daemon sends
	 * that byte as urgent data. */
	__u64 urgent_at;
	__u8 pad1[40];
};

#ifdef __cplusplus
#error "C only"
#endif
_Static_assert(sizeof(struct lb_gate) == 128, "two cache lines");
_Static_assert(__builtin_offsetof(struct lb_gate, user_done) == 64, "daemon's cache line");

#endif
