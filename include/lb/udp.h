/* SPDX-License-Identifier: MIT */
/*
 * The table of UDP flows. The daemon's sockets and the kernel's program work on the same memory, so
 * a flow has one backend and one port, whichever of them forwards a datagram.
 *
 * A flow has two legs: 0 faces the client and 1 the backend. Each leg has a key, the addresses of
 * the datagrams that arrive from its peer. An index leads from a key to the flow's entry.
 *
 *              the first datagram          the last awaited answer
 *     FREE ------------------------> OPEN -------------------------> ANSWERED
 *      ^                              |                                  |
 *      |                              | idle, or its backend is out      | the daemon notices
 *      |        `udp.rest_ms`         v                                  |
 *      +-------------------------- RESTING <-----------------------------+
 *
 * Invariants
 *  U1  A client's datagram finds only an OPEN flow. Without one, it begins another.
 *  U2  The key of leg 1 stays in the index until the entry is FREE. So long the port belongs to
 *      this client, and answers go to it.
 *  U3  Keys do not change while an entry is in use. Each use has another generation. A reader takes
 *      <state> before it reads a key, and lb_udp_advance() fails if the entry was reused since.
 *  U4  Only one daemon at a time writes the flows. The next one finds in it all that it needs.
 */
#ifndef LB_UDP_H
#define LB_UDP_H

#include <lb/address.h>
#include <lb/atomics.h>
#include <lb/hash.h>

#define LB_UDP_ABI 1u

/* --- keys and the index ----------------------------------------------------------------------- */

/* The addresses of a datagram that arrives. */
struct lb_udp_key {
	lb_mapped_ip peer, own;
	lb_port peer_port, own_port;
	/*
	 * 0, or what tells flows with the same addresses apart: the interface of a link-local peer,
	 * or the backend with `udp.per_datagram`. The program forwards no such flow.
	 */
	__u32 variant;
} __attribute__((aligned(8)));
_Static_assert(sizeof(struct lb_udp_key) == 40, "no padding");

#define LB_UDP_ENTRY_BITS 22
#define LB_UDP_FLOWS_MAX  (1u << LB_UDP_ENTRY_BITS)
#define LB_UDP_SLOTS      16u
/* With a full table, a bucket has this many keys on average. One in a million then has no room. */
#define LB_UDP_BUCKET_LOAD 4u

/* One cache line of the index. A slot is 0, or the lb_udp_tag() of a key plus its entry. */
struct lb_udp_bucket {
	__u32 slot[LB_UDP_SLOTS];
};

struct lb_udp_meta {
	__u32 abi;     /* LB_UDP_ABI; written last */
	__u32 entries; /* of struct lb_udp_flow */
	__u32 buckets; /* for each leg; a power of two */
	__u32 used;    /* the entries from this one on have never been used */
	__u64 secret;  /* keeps senders from filling one bucket */
	__u32 epoch;   /* the value of an open gate: lb/udp_offload.h */
	__u32 pad[9];
};
_Static_assert(sizeof(struct lb_udp_meta) == 64, "a cache line");

static inline __u64 lb_udp_pair(__be32 a, __be32 b)
{
	return (__u64)a << 32 | b;
}

static inline __u64 lb_udp_hash(const struct lb_udp_key *k, __u64 secret)
{
	__u64 h = secret;

	for (int i = 0; i < 4; i++)
		h = lb_hash_mix(h ^ lb_udp_pair(k->peer[i], k->own[i])) + secret;
	return lb_hash_mix(h ^ lb_udp_pair((__u32)k->peer_port << 16 | k->own_port, k->variant));
}

static inline bool lb_udp_key_equal(const struct lb_udp_key *a, const struct lb_udp_key *b)
{
	__u32 diff = (a->peer_port ^ b->peer_port) | (a->own_port ^ b->own_port);

	for (int i = 0; i < 4; i++)
		diff |= (a->peer[i] ^ b->peer[i]) | (a->own[i] ^ b->own[i]);
	return !diff && a->variant == b->variant;
}

/* The number of the bucket for a key of <leg>. */
static inline __u32 lb_udp_bucket_of(__u64 hash, __u32 buckets, __u32 leg)
{
	return ((__u32)hash & (buckets - 1)) * 2 + leg;
}

/* The bits of a slot above its entry. Never 0. */
static inline __u32 lb_udp_tag(__u64 hash)
{
	return ((__u32)(hash >> 32) | LB_UDP_FLOWS_MAX) & ~(LB_UDP_FLOWS_MAX - 1);
}

static inline bool lb_udp_slot_has(__u32 slot, __u32 tag)
{
	return (slot ^ tag) < LB_UDP_FLOWS_MAX;
}

/* --- flows ------------------------------------------------------------------------------------ */

enum lb_udp_stage {
	LB_UDP_FREE = 0,
	LB_UDP_OPEN,
	LB_UDP_ANSWERED,
	LB_UDP_RESTING,
	/* A release with the path `nat` leaves these, without a client. Adoption frees them. */
	LB_UDP_PREPARED,
	LB_UDP_CLAIMED,
};

/* lb_udp_flow.state is one word: the generation, the stage, and the answers that are awaited. */
#define LB_UDP_STAGE_SHIFT 32
#define LB_UDP_STAGE_MASK  (0xffull << LB_UDP_STAGE_SHIFT)
#define LB_UDP_GENERATION  (1ull << 40)
#define LB_UDP_AWAITED_MAX 0x7fffffffu

static inline enum lb_udp_stage lb_udp_stage_of(__u64 state)
{
	return (enum lb_udp_stage)(state >> LB_UDP_STAGE_SHIFT & 0xff);
}

static inline __u64 lb_udp_in_stage(__u64 state, enum lb_udp_stage stage)
{
	return (state & ~LB_UDP_STAGE_MASK) | (__u64)stage << LB_UDP_STAGE_SHIFT;
}

/* Whether a datagram from <leg> belongs to a flow in <state>: U1 and U2. */
static inline bool lb_udp_takes(__u64 state, __u32 leg)
{
	enum lb_udp_stage stage = lb_udp_stage_of(state);

	return stage == LB_UDP_OPEN ||
	       (leg && (stage == LB_UDP_ANSWERED || stage == LB_UDP_RESTING));
}

/* A peer, and what has come from it. Times are of CLOCK_MONOTONIC. */
struct lb_udp_side {
	struct lb_udp_key key;
	/* For the program: see lb/udp_offload.h. */
	__u32 gate;      /* atomic */
	__u8 seen;       /* 1: a datagram has arrived at the program with this key */
	__u8 left;       /* enum lb_udp_pass: why the program has last left one to the sockets */
	__u8 proof;      /* enum lb_udp_proof; that of leg 0 is for helpers and bridges */
	__u8 forwarded;  /* enum lb_udp_when: the program has forwarded a datagram */
	__u32 relayed;   /* <bytes> of the sockets that no daemon has counted yet */
	__u32 sizes;     /* of the last two datagrams, 16 bits each; the last one is low */
	__u64 last_ns;   /* of the last datagram */
	__u64 datagrams; /* atomic */
	__u64 bytes;     /* atomic: of payload, on all paths */
};

struct lb_udp_flow {
	__u64 state;                /* atomic */
	__u32 answers;              /* that each question awaits; 0: answers do not end the flow */
	__u32 rule;                 /* lb_hash_name() of the rule's name */
	struct lb_udp_side side[2]; /* by leg */
	__u64 first_ns;             /* of the first answer; 0: there was none */
	/* The program needs none of the following members. */
	__u64 begin_ns;
	union {
		__u64 rest_until_ns; /* from the stage RESTING on */
		__u64 earlier_ms; /* until then: another node began it so long before <begin_ns> */
	};
	__u64 counted_bytes
		[2]; /* the part of side[].bytes that a daemon has added to its metrics */
	__u64 counted_datagrams[2];
	__u32 scope;         /* the interface of a link-local client */
	__u32 from_client;   /* 1: leg 1 has the client's address as its own (`source: client`) */
	__u32 was_prepared;  /* 1: an earlier release has begun it on the path `nat` */
	lb_port socket_port; /* 0, or the socket's port where leg 1 has the client's: lb/steer.h */
	__u16 has_header;    /* 1: the last question has left with a PROXY header */
	__u32 backend_hash;  /* lb_hash_name() of the backend's `addr` in lb.yaml; 0: unknown */
	__u32 copy_stamp;    /* a part of the id of its copies at other nodes; 0: it has none */
};
_Static_assert(sizeof(struct lb_udp_flow) == 256, "four cache lines");

enum lb_udp_verdict {
	LB_UDP_MISSED, /* the flow does not take the datagrams any more */
	LB_UDP_TAKEN,
	LB_UDP_TAKEN_LAST, /* they have made the flow ANSWERED, and the daemon must end it */
};

/* The state after <count> datagrams from <leg>. */
static inline __u64 lb_udp_after(__u64 state, __u32 leg, __u32 count, __u32 answers)
{
	__u32 awaited = (__u32)state;

	if (!answers || lb_udp_stage_of(state) != LB_UDP_OPEN)
		return state;
	if (!leg)
		return awaited < LB_UDP_AWAITED_MAX ? state + (__u64)count * answers : state;
	return awaited > count ? state - count : lb_udp_in_stage(state - awaited, LB_UDP_ANSWERED);
}

/* How often lb_udp_advance() tries while other processors change the state. */
#define LB_UDP_ADVANCE_TRIES 16

/*
 * Notes <count> questions or answers in the state of <f>, before they are forwarded. <seen> is the
 * state under which the caller has read the keys.
 */
static inline enum lb_udp_verdict lb_udp_advance(struct lb_udp_flow *f, __u64 seen, __u32 leg,
						 __u32 count)
{
	__u64 state = seen;

	for (int i = 0; i < LB_UDP_ADVANCE_TRIES; i++) {
		__u64 next = lb_udp_after(state, leg, count, f->answers), was;

		if ((state ^ seen) >= LB_UDP_GENERATION || !lb_udp_takes(state, leg))
			break;
		was = __sync_val_compare_and_swap(&f->state, state, next);
		if (was == state)
			return (state ^ next) & LB_UDP_STAGE_MASK ? LB_UDP_TAKEN_LAST
								  : LB_UDP_TAKEN;
		state = was;
	}
	return LB_UDP_MISSED;
}

/* Counts <count> datagrams from <leg> that have <bytes> together, and at most <size> each. */
static inline void lb_udp_count(struct lb_udp_flow *f, __u32 leg, __u32 count, __u32 bytes,
				__u32 size, __u64 now_ns)
{
	struct lb_udp_side *s = leg ? &f->side[1] : &f->side[0];

	LB_ADD_UNORDERED(&s->datagrams, count);
	LB_ADD_UNORDERED(&s->bytes, bytes);
	s->sizes = s->sizes << 16 | (size & 0xffff);
	s->last_ns = now_ns;
	if (leg && !f->first_ns)
		f->first_ns = now_ns;
}

#endif
