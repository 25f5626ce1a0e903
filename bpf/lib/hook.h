/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/*
 * The only file that knows whether a program runs at TC or at XDP. Code that is for both hooks
 * reads and changes its packet by these functions, which return 0 on success.
 *
 * An XDP program defines HOOK_XDP before it includes any file.
 */
#ifndef LB_BPF_LIB_HOOK_H
#define LB_BPF_LIB_HOOK_H

#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <bpf/bpf_helpers.h>

#ifdef HOOK_XDP
#define hook_context        xdp_md
#define hook_length(ctx)    bpf_xdp_get_buff_len(ctx)
#define hook_load(...)      bpf_xdp_load_bytes(__VA_ARGS__)
#define hook_store(...)     bpf_xdp_store_bytes(__VA_ARGS__)
#define hook_store_mac(...) bpf_xdp_store_bytes(__VA_ARGS__)
#define hook_cut(ctx, len)  bpf_xdp_adjust_tail(ctx, (int)(len) - (int)hook_length(ctx))
/* Whether the kernel may complete a packet's checksum later (CHECKSUM_PARTIAL). */
#define HOOK_HAS_PARTIAL_SUMS false
/* Whether the kernel fills up a frame that is too short for Ethernet. */
#define HOOK_PADS_FRAMES false
#else
#define hook_context          __sk_buff
#define hook_length(ctx)      ((ctx)->len)
#define hook_load(...)        bpf_skb_load_bytes(__VA_ARGS__)
#define hook_store(...)       bpf_skb_store_bytes(__VA_ARGS__, BPF_F_RECOMPUTE_CSUM)
/* The checksum of CHECKSUM_COMPLETE does not cover the MAC addresses. */
#define hook_store_mac(...)   bpf_skb_store_bytes(__VA_ARGS__, 0)
#define hook_cut(ctx, len)    bpf_skb_change_tail(ctx, len, 0)
#define HOOK_HAS_PARTIAL_SUMS true
#define HOOK_PADS_FRAMES      true
#endif

#endif
