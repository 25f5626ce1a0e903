/* SPDX-License-Identifier: MIT */
/*
 * Samples: packets forwarded by XDP that the daemon follows in the flow tables.
 * They tell whether frames arrive, for each pair of interfaces.
 *
 * On trial, XDP forwards only samples. An open pair forwards everything, and takes samples while
 * the daemon watches it. A program fills a free slot in, and the daemon frees it.
 *
 *	lb_xdp_samples  struct lb_xdp_samples, by lb_xdp_pair(); mapped into the daemon
 *	lb_xdp_latest   per CPU: struct lb_xdp_latest, one
 */
#ifndef LB_XDP_SAMPLES_H
#define LB_XDP_SAMPLES_H

#include <lb/graft.h>

enum lb_xdp_kind {
	LB_XDP_DATA, /* a segment with payload or a FIN */
	/* A bare acknowledgement, and those of its flow that follow. Each would hide its loss. */
	LB_XDP_ACKS,
	LB_XDP_DATAGRAM,
	LB_XDP_KINDS_
};

#define LB_XDP_SLOTS 4u /* for each kind; a flow has one of them at most */

/* Values of lb_xdp_sample.flow. */
#define LB_XDP_SLOT_FREE    0u
#define LB_XDP_SLOT_CLAIMED 1u
#define LB_XDP_SLOT_FLOW    0x80000000u /* plus entry * 2, plus the sender's leg */

struct lb_xdp_sample {
	__u32 flow;     /* written last */
	__u32 use;      /* the low bits of accept_ns, or of begin_ns: entries are used again */
	__u32 taken_ms; /* CLOCK_MONOTONIC_COARSE */
	/*
	 * DATA: the acknowledgement that covers it. ACKS: the right edge of its window. DATAGRAM:
	 * how many the receiver had sent.
	 */
	__u32 goal;
	/* lb_xdp_repeated(). DATA: the sender's, before it. ACKS: the receiver's, latest. */
	__u32 repeated;
	__u8 news;     /* ACKS: 1 if one has acknowledged new data */
	__u8 missed;   /* 1: a peer has sent again, as it would after a loss */
	__u8 bypassed; /* ACKS: 1 if a later acknowledgement has taken TC */
	__u8 refused;  /* 1: a driver has refused a frame right afterwards */
};

struct lb_xdp_samples {
	struct lb_xdp_sample slot[LB_XDP_KINDS_][LB_XDP_SLOTS];
	__u8 slots[LB_XDP_KINDS_]; /* how many of them the programs may fill */
	__u8 pad0;
	__s32 offers; /* packets until a program ends the watch of an open pair */
	__u32 pad[6];
};
_Static_assert(sizeof(struct lb_xdp_samples) == 320, "five cache lines");

/* The sample that a CPU has just taken. The driver gets its frame at the end of the batch. */
struct lb_xdp_latest {
	__u64 taken_ns; /* CLOCK_MONOTONIC; 0: there is none */
	__u32 pair;
	__u16 kind, slot;
};

/* Grows by each byte that the peer of <leg> sends again. */
static inline __u32 lb_xdp_repeated(const struct lb_graft_leg *leg)
{
	return leg->came.payload - (__u32)leg->bytes;
}

/* Whether the peer of <leg> has sent beyond <edge>, a number of the other leg. */
static inline int lb_xdp_is_beyond(const struct lb_graft_leg *leg, __u32 edge)
{
	return (__s32)(leg->seq_end + leg->seq_shift - edge) > 0;
}

#endif
