/* SPDX-License-Identifier: MIT */
/*
 * The daemon's functions for include/lb/bucket.h, and the table of all buckets. This file knows no
 * descriptor, session or clock: <now> is CLOCK_MONOTONIC in nanoseconds. Any thread may call these
 * functions unless a comment says otherwise.
 */
#ifndef LB_LIMITS_BUCKET_H
#define LB_LIMITS_BUCKET_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/bucket.h>

/* In all functions below, a rate of 0 means no limit: nothing is charged. */

/* Sets the rate and clears the debt. No other thread may use the bucket yet. */
void lb_bucket_init(struct lb_bucket *b, uint64_t rate);
/*
 * Changes the rate while flows use the bucket. With a higher rate, the debt is paid at the new
 * rate. With a lower one, it is paid when it would have been before, because those bytes were
 * allowed. A charge at the same moment may count at either rate. Waiting flows must ask again;
 * b->changes tells them. One thread at a time.
 */
void lb_bucket_change(struct lb_bucket *b, uint64_t rate, uint64_t now);

/* Number of bytes that may be sent now; UINT64_MAX without a limit. */
uint64_t lb_bucket_credit(const struct lb_bucket *b, uint64_t now);
/* Charges <bytes> that were sent. */
void lb_bucket_charge(struct lb_bucket *b, uint32_t bytes, uint64_t now);
/*
 * Charges <bytes> in advance. They may be sent from the returned time on, which may be in the past.
 * *price is the current cost of a byte.
 */
uint64_t lb_bucket_reserve(struct lb_bucket *b, uint32_t bytes, uint64_t now, uint64_t *price);
/* Returns the cost of <bytes> that were reserved at <price> but not sent. */
void lb_bucket_give_back(struct lb_bucket *b, uint32_t bytes, uint64_t price);

/* How long a flow that asks now waits for those before it, in nanoseconds. */
uint64_t lb_bucket_queue_ns(const struct lb_bucket *b, uint64_t now);
/* Whether the bucket has a debt, so that removing it would give bytes away. */
bool lb_bucket_owes(const struct lb_bucket *b, uint64_t now);

/* --- the table of all buckets ----------------------------------------------------------------- */

struct lb_buckets;

/*
 * Makes a table of <count> buckets at <memory>, which must outlive the table. If <memory> is NULL,
 * the table allocates them. The first bucket is LB_BUCKET_NONE. Returns 0 or -ENOMEM.
 */
int lb_buckets_new(struct lb_buckets **ret, struct lb_bucket *memory, uint32_t count);
/* Whether the buckets are in memory that the caller gave, so that others may charge them too. */
bool lb_buckets_are_shared(const struct lb_buckets *t);
/* Does nothing for NULL inside. */
void lb_buckets_free(struct lb_buckets **t);

/* Allocates a bucket, to be initialised by the caller; LB_BUCKET_NONE if all are in use. */
uint32_t lb_buckets_take(struct lb_buckets *t);
/* Frees a bucket that no flow charges any more. Does nothing for LB_BUCKET_NONE. */
void lb_buckets_put(struct lb_buckets *t, uint32_t index);
struct lb_bucket *lb_buckets_at(struct lb_buckets *t, uint32_t index);
/* Number of buckets in use, and of all buckets; LB_BUCKET_NONE does not count. */
uint32_t lb_buckets_used(struct lb_buckets *t);
uint32_t lb_buckets_max(const struct lb_buckets *t);

#endif
