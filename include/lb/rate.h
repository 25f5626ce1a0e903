/* SPDX-License-Identifier: MIT */
/*
 * The arithmetic of the token buckets of `rate_limit`, for the programs and the daemon. A bucket is
 * stored as the time at which it will be full. Each missing token makes that time <token_ns> later.
 */
#ifndef LB_RATE_H
#define LB_RATE_H

#include <linux/types.h>

struct lb_rate {
	__u64 token_ns; /* 0: no limit */
	__u64 burst_ns; /* of an empty bucket */
};

/* Returns the bucket <full_ns> after one more token is taken from it. */
static inline __u64 lb_rate_taken(const struct lb_rate *r, __u64 full_ns, __u64 now_ns)
{
	return (full_ns > now_ns ? full_ns : now_ns) + r->token_ns;
}

/* Returns the time of the bucket's next token: <now_ns> if there is one, else a later time. */
static inline __u64 lb_rate_next_ns(const struct lb_rate *r, __u64 full_ns, __u64 now_ns)
{
	__u64 taken = lb_rate_taken(r, full_ns, now_ns);

	return taken > now_ns + r->burst_ns ? taken - r->burst_ns : now_ns;
}

#endif
