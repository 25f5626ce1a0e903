/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The kernel's side of the bandwidth limits in include/lb/bucket.h. userspace/rule/limits/bucket.c
 * does the same for the daemon. One table of test cases runs through both (tests/bucket_cases.h).
 *
 * <now> may be late by a jiffy (bpf_ktime_get_coarse_ns). Then slightly fewer bytes may go.
 */
#ifndef LB_BPF_LIB_BUCKET_H
#define LB_BPF_LIB_BUCKET_H

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_helpers.h>

#include <lb/atomics.h>
#include <lb/bucket.h>

/* Whether the bucket's budget allows <bytes> now. */
static __always_inline bool bucket_admits(const struct lb_bucket *b, __u32 bytes, __u64 now)
{
	__u64 price = *(volatile __u64 *)&b->price, tat = *(volatile __u64 *)&b->tat;

	if (tat < now)
		tat = now;
	return !price || tat + lb_bucket_cost(price, bytes) <= now + b->burst_ns;
}

static __always_inline void bucket_charge(struct lb_bucket *b, __u32 bytes, __u64 now)
{
	__u64 price = *(volatile __u64 *)&b->price, tat = *(volatile __u64 *)&b->tat;

	if (!price)
		return;
	if (tat < now)
		__sync_val_compare_and_swap(&b->tat, tat, now);
	__sync_fetch_and_add(&b->tat, lb_bucket_cost(price, bytes));
}

#endif
