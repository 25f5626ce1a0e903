/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * Where a frame lies at XDP. Each step asks anew, because clang would otherwise keep every address
 * that an earlier step has checked on the stack.
 */
#ifndef LB_BPF_XDP_FRAME_H
#define LB_BPF_XDP_FRAME_H

#include <linux/if_ether.h>

#include "lib/hook.h"

/* In assembly, because clang may add the offset to <ctx> first, which the verifier refuses. */
#define XDP_POINTER(ctx, member)                                                          \
	({                                                                                \
		void *at;                                                                 \
		asm volatile("%0 = *(u32 *)(%1 + %2)"                                     \
			     : "=r"(at)                                                   \
			     : "r"(ctx), "i"(__builtin_offsetof(struct xdp_md, member))); \
		at;                                                                       \
	})

static __always_inline void *xdp_frame_of(const struct xdp_md *ctx)
{
	return XDP_POINTER(ctx, data);
}

static __always_inline void *xdp_end_of(const struct xdp_md *ctx)
{
	return XDP_POINTER(ctx, data_end);
}

/* The words behind the Ethernet header. The caller checks that the frame has them. */
static __always_inline __u32 *xdp_ip_of(const struct xdp_md *ctx)
{
	return (__u32 *)((__u8 *)xdp_frame_of(ctx) + ETH_HLEN);
}

/* NULL: the frame is too short. */
static __always_inline struct ethhdr *xdp_ethernet_of(const struct xdp_md *ctx)
{
	struct ethhdr *eth = xdp_frame_of(ctx);

	return (void *)(eth + 1) > xdp_end_of(ctx) ? NULL : eth;
}

#endif
