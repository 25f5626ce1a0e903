/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The arithmetic of Internet checksums (RFC 1071), and their update (RFC 1624). */
#ifndef LB_BPF_LIB_CHECKSUM_H
#define LB_BPF_LIB_CHECKSUM_H

#include <bpf/bpf_endian.h>

#include "lib/hook.h"

static __always_inline __u16 checksum_fold(__u64 sum)
{
	sum = (sum & 0xffffffff) + (sum >> 32);
	sum = (sum & 0xffff) + ((sum >> 16) & 0xffff) + (sum >> 32);
	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	return (__u16)sum;
}

/* What a hop limit that is lower by one adds to the sum of an IPv4 header. */
#define TTL_DIFF bpf_htons(0xfeff)

/* What replacing the word <from> by <to> adds to a checksum. */
static __always_inline __u64 checksum_diff(__be32 from, __be32 to)
{
	return (__u64)(__u32)~from + to;
}

static __always_inline __sum16 checksum_update(__sum16 check, __u64 diff)
{
	return (__sum16)~checksum_fold((__u16)~check + diff);
}

/* The checksum of <len> bytes, to which the sum of a pseudo header may add. */
static __always_inline __sum16 checksum_of(void *bytes, __u32 len, __u64 pseudo)
{
	return (__sum16)~checksum_fold(pseudo + (__u32)bpf_csum_diff(NULL, 0, bytes, len, 0));
}

#endif
