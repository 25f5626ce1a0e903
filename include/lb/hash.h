/* SPDX-License-Identifier: MIT */
/*
 * The hash of the programs and the daemon. It gives the same results on every host and in every
 * version, so that all paths and all cluster nodes agree. It protects no secrets.
 */
#ifndef LB_HASH_H
#define LB_HASH_H

#include <linux/types.h>

static inline __u64 lb_hash_mix(__u64 v)
{
	v ^= v >> 33;
	v *= 0xff51afd7ed558ccdull;
	v ^= v >> 33;
	v *= 0xc4ceb9fe1a85ec53ull;
	return v ^ v >> 33;
}

/* FNV-1a followed by lb_hash_mix(): in FNV-1a the last bytes hardly change the high bits. */
static inline __u64 lb_hash(const void *bytes, __u64 len)
{
	__u64 h = 0x9e3779b97f4a7c15ull ^ len;
	const __u8 *p = bytes;

	for (__u64 i = 0; i < len; i++) {
		/* The analyzer takes the single bytes of an initialized integer for garbage. */
		/* NOLINTNEXTLINE(clang-analyzer-core.UndefinedBinaryOperatorResult) */
		h = (h ^ p[i]) * 0x100000001b3ull;
	}
	return lb_hash_mix(h);
}

#endif
