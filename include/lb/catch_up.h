/* SPDX-License-Identifier: MIT */
/*
 * How an entry catches up with its peers. An entry that was made from another node's copy has the
 * right distances, but its streams have moved on. So has an entry whose packets have partly passed
 * another node. The program would take their numbers for forged ones, and never count again.
 *
 *	stale ---- the peers agree ----> unsure ---- both streams are known ----> current
 *
 * STALE. The program forwards all packets and counts none. It only notes the numbers that each peer
 * has last used. It believes them when the other peer's numbers match them in both streams, so a
 * forged packet has to guess two numbers. A peer never takes back an acknowledgement, so a stream
 * may have moved by almost 4 GiB.
 *
 * UNSURE. The program counts again. But a receiver may still hold bytes behind a gap, which have
 * not passed this host. So it may acknowledge them, up to the end of the window that it had. A
 * stream is known when it has passed that point, or a bare ACK or a FIN shows where it ends.
 *
 * Only TC does this, so such an entry has LB_GRAFT_AT_TC. Programs of earlier versions ignore the
 * flags below. For them a stale entry has windows of LB_GRAFT_STALE_WINDOW.
 */
#ifndef LB_CATCH_UP_H
#define LB_CATCH_UP_H

#include <lb/nat.h>

/* In stage LB_GRAFT_FULL. Both legs have it: the entry is stale. Only leg 1: it is unsure. */
#define LB_GRAFT_LAGS LB_GRAFT_IRREGULAR

#define LB_GRAFT_STALE_WINDOW (1u << 30)
/* An acknowledgement that is at most this far behind a stale entry's is a late one. */
#define LB_GRAFT_LATE_MAX (1u << 26)

/* The bits of lb_graft_heard.flags. */
enum {
	LB_HEARD_PACKET = 1 << 0, /* <end>, <ack> and <window> are valid */
	LB_HEARD_BARE = 1 << 1,   /* that packet had neither payload nor FIN */
	LB_HEARD_DATA = 1 << 2,   /* <last> is behind a packet's payload */
	LB_HEARD_FIN = 1 << 3,    /* <last> is the number of a FIN */
	/* The other peer has acknowledged the number before <last>, which has not passed this host.
	 * It counts as a byte, but it may have been a FIN. */
	LB_HEARD_UNSEEN = 1 << 4,
	LB_HEARD_KNOWN = 1 << 5, /* the peer has sent nothing beyond lb_graft_leg.seq_end */
	/* The daemon sets it for a backend whose packets seem to go to another node. No client can
	 * bring that about: a backend without a socket would answer a probe with a reset. */
	LB_HEARD_ELSEWHERE = 1 << 6,
};

/* A peer's last packet while the entry was stale, in the numbers of its leg. */
struct lb_graft_heard {
	__u32 end; /* behind its payload */
	__u32 ack;
	__u32 window; /* in bytes */
	__u32 last;
	__u32 flags;
};

/* The values of lb_graft_note.lock. */
enum { LB_NOTE_OPEN, LB_NOTE_BY_PROGRAM, LB_NOTE_BY_DAEMON };

/*
 * What an entry needs beyond its struct lb_graft once it has been stale. It lies in the part of the
 * entry's struct lb_nat_side that only a handshake uses, so it is pinned too.
 */
struct __attribute__((may_alias)) lb_graft_note {
	/* The program does not read the next four members. They are 0 unless it is inherited. */
	__u64 id;         /* of the flow, on all nodes */
	__u64 earlier_ns; /* the flow is older than this host's clock: see lb_graft_age_ns() */
	__u32 silent_s;   /* its last data is too: see lb_graft_idle_ns() */
	__u32 unanswered; /* 1: its backend had sent no payload when it was inherited */
	__u32 use;        /* the lower half of lb_graft.accept_ns: tells the flow from later ones */
	__u32 lock;       /* atomic: who sets the numbers of the stale entry */
	struct lb_graft_heard heard[2];
};

#define LB_GRAFT_NOTE_AT    (sizeof(struct lb_nat_side) - sizeof(struct lb_graft_note))
#define LB_GRAFT_NOTE(side) ((struct lb_graft_note *)((char *)(side) + LB_GRAFT_NOTE_AT))

static inline bool lb_graft_is_stale(const struct lb_graft *g)
{
	return lb_graft_both_have(g, LB_GRAFT_LAGS);
}

/* Whether the entry is stale or unsure. */
static inline bool lb_graft_lags(const struct lb_graft *g)
{
	return LB_GRAFT_READ(g->leg[1].flags) & LB_GRAFT_LAGS;
}

/*
 * How far the stream of a stale entry's <sender> has moved if it ends at <end> now, in its own
 * numbers. <ack> is what <receiver>'s peer acknowledges. The result may be negative.
 */
static inline __s64 lb_graft_moved(const struct lb_graft_leg *sender,
				   const struct lb_graft_leg *receiver, __u32 ack, __u32 end)
{
	__s64 acked =
		(__s64)(__u32)(ack - receiver->ack_max + LB_GRAFT_LATE_MAX) - LB_GRAFT_LATE_MAX;

	return acked + (__s32)(end + sender->seq_shift - ack) -
	       (__s32)(sender->seq_end + sender->seq_shift - receiver->ack_max);
}

_Static_assert(sizeof(struct lb_graft_note) == 72, "no padding");
_Static_assert(LB_GRAFT_NOTE_AT >= __builtin_offsetof(struct lb_nat_side, header) +
					   sizeof(struct lb_nat_header),
	       "a PROXY header may still be pending");

#endif
