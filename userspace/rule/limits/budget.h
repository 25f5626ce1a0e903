/* SPDX-License-Identifier: MIT */
/*
 * The bandwidth budget of one direction of a flow: its buckets, and its position in their queues.
 *
 *	free ---- too little left for a turn: lb_budget_reserve() ----> waits until start_ns
 *	  ^                                                               |
 *	  +--- bytes moved: lb_budget_charge(); none: lb_budget_return() -+
 *
 * A turn is the number of bytes that a flow may move at once. A flow that has bytes but no budget
 * charges its next turn to all its buckets in advance, and waits until all of them have reached
 * that turn. So the flows of a bucket get turns of equal length in the order in which they asked,
 * across all workers. A flow without bytes reserves nothing.
 *
 * For a single flow, a turn is what the bucket's rate allows in 10 ms. It shrinks as the queue
 * grows, to 100 ms^2 / (length of the queue): among n flows a turn lasts 10 ms / sqrt(n), and a
 * flow gets one every 10 ms * sqrt(n). So few flows make few system calls, and each of 200 flows
 * still gets seven turns per second.
 *
 * The first turn of a flow is a sixteenth of that. It doubles for as long as the flow uses it up.
 * So flows that begin together share the burst of an idle bucket.
 *
 * This file knows no descriptor, session or clock. Worker's thread only. A budget that is NULL has
 * no limit; lb_budget_turn() and lb_budget_reserve() must not be called for it.
 */
#ifndef LB_LIMITS_BUDGET_H
#define LB_LIMITS_BUDGET_H

#include <stdbool.h>
#include <stdint.h>

#include "rule/limits/bucket.h"

/* A flow has one bucket for its client and one for its backend. */
#define LB_BUDGET_BUCKETS 2

struct lb_budget {
	struct lb_bucket *bucket[LB_BUDGET_BUCKETS];
	uint32_t index[LB_BUDGET_BUCKETS]; /* indexes of <bucket> in the table of all buckets */
	uint64_t price[LB_BUDGET_BUCKETS]; /* price of a byte when <reserved> was charged */
	uint32_t reserved;                 /* bytes charged in advance */
	bool own;                          /* only the daemon knows the buckets, not the kernel */
	uint64_t start_ns;                 /* when the reserved bytes may move */
	/* sum of the buckets' <changes> when <reserved> was charged */
	uint32_t changes;
	uint32_t last;      /* bytes that moved in the last turn */
	uint64_t waits;     /* how often the flow had bytes and had to wait; the reader resets it */
	uint64_t waited_ns; /* how long the flow has waited in total; the reader resets it */
};

/*
 * Returns how many bytes may move now, at most a turn; UINT64_MAX without a limit. After 0, the
 * flow waits for lb_budget_wait_ns(). If that is 0, too, the caller calls lb_budget_reserve() as
 * soon as there are bytes.
 */
uint64_t lb_budget_allowance(struct lb_budget *b, uint64_t now);
/*
 * Returns how many bytes lb_budget_reserve() charges at most. The caller need not count more
 * waiting bytes than these.
 */
uint32_t lb_budget_turn(const struct lb_budget *b, uint64_t now);
/*
 * Takes a position in the queue for <waiting> bytes, at least one, for which lb_budget_allowance()
 * had no budget. Returns how many bytes may move now; 0: the flow waits.
 */
uint32_t lb_budget_reserve(struct lb_budget *b, uint32_t waiting, uint64_t now);
/* Returns the remaining time to wait; 0: none. */
uint64_t lb_budget_wait_ns(const struct lb_budget *b, uint64_t now);
/* Charges <bytes> that moved, and gives back the rest of the reservation. */
void lb_budget_charge(struct lb_budget *b, uint64_t bytes, uint64_t now);
/* Gives the whole reservation back, if there is one. */
void lb_budget_return(struct lb_budget *b);

/* Returns the lowest rate of its buckets in bytes per second; 0: no limit. */
uint64_t lb_budget_rate(const struct lb_budget *b);

#endif
