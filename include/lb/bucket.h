/* SPDX-License-Identifier: MIT */
/*
 * A bucket is a limit of bytes per second that many flows share. The verdict program and the daemon
 * charge the same word of it, so both enforce one budget.
 *
 * The word is <tat> of GCRA, the time (CLOCK_MONOTONIC, ns) when all that has been charged will
 * have been paid for at the bucket's rate. Bytes may go when
 *
 *	max(tat, now) + their cost <= now + burst_ns
 *
 * and when they go they are charged: <tat> is raised to <now> when it is below, then their cost is
 * added. That takes two atomic operations and no loop: when the raise fails, another processor has
 * just raised <tat> or, with its clock a jiffy behind, charged it. So at most
 * rate * (t + burst_ns) bytes go in any time t. Several processors may exceed that by what they let
 * go at the same moment. The excess is charged too, and the next bytes wait for it.
 *
 * A flow that must wait charges its next few bytes beforehand. The value of <tat> before that
 * addition is its position in the queue: the flow may move the bytes from that time, plus their
 * cost, minus the burst, on. All other flows see a later <tat> and wait behind it.
 *
 * A charge is rounded to the nearest ns: a million charges per second are off by 0.05 % at most.
 */
#ifndef LB_BUCKET_H
#define LB_BUCKET_H

#include <linux/types.h>

/* Bucket 0 of the table stands for "none" and is never charged. */
#define LB_BUCKET_NONE 0u

/*
 * The burst of an idle bucket: the bytes that its rate allows in this time may go at once. That
 * exceeds the rate by 5 % over one second and by 1 % over five seconds.
 */
#define LB_BUCKET_BURST_NS 50000000ull

struct lb_bucket {
	__u64 tat; /* see above; both the program and the daemon change it, atomically */
	/* Only the daemon writes <price> and <burst_ns>, each with one store. The program reads
	 * them. */
	__u64 price;    /* cost of a byte in ns, 32.32 fixed point; 0: no limit */
	__u64 burst_ns; /* how far <tat> may be ahead of the clock */
	/* The program does not use <rate> and <changes>. */
	__u64 rate;    /* bytes per second; 0: no limit */
	__u32 changes; /* how often the rate has changed */
	__u8 pad0[28];
};

/* The time in ns that <bytes> cost at <price>. */
static inline __u64 lb_bucket_cost(__u64 price, __u32 bytes)
{
	return bytes * (price >> 32) + ((bytes * (price & 0xffffffff) + (1u << 31)) >> 32);
}

_Static_assert(sizeof(struct lb_bucket) == 64, "a cache line");

#endif
