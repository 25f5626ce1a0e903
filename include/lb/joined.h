/* SPDX-License-Identifier: MIT */
/*
 * What tc_graft and the daemon tell each other about interfaces that join TCP segments. The map
 * lb_graft_joined is not pinned. bpf/graft/joined.h and userspace/host/offloads.h use it.
 */
#ifndef LB_JOINED_H
#define LB_JOINED_H

#include <linux/types.h>

#define LB_JOINED_SLOTS 1024u

/* Two sets of interfaces. A member's ifindex is in the slot ifindex % LB_JOINED_SLOTS. */
struct lb_joined {
	/* The program has had to cut a frame of the interface. The daemon empties the slot. */
	__u32 seen[LB_JOINED_SLOTS];
	/* The driver promises that the kernel can cut its frames (rx-gro-hw). The daemon writes. */
	__u32 trusted[LB_JOINED_SLOTS];
};

/* Enough for 64 KB. The sender of a frame with more pieces has to repeat the rest. */
#define LB_JOINED_PIECES_MAX 64u
/*
 * So many CPUs can cut a frame at once, and a further frame is lost. A buffer for each CPU would
 * take 40 MiB with 512 of them, although new flows avoid an interface once it has needed one.
 */
#define LB_JOINED_CUTS_MAX 8u

#endif
