/* SPDX-License-Identifier: MIT */
/*
 * Types and functions that the files member*.c share. No other file includes this one. Each file
 * calls only those on its left:
 *
 *	table <- out <- rumour <- probe, sync <- member.c
 */
#ifndef LB_CLUSTER_MEMBER_STATE_H
#define LB_CLUSTER_MEMBER_STATE_H

#include "base/list.h"
#include "cluster/member.h"

/* Upper limit of how often one node sends a change: 4 * log10(LB_MEMBER_MAX), rounded up. */
#define SENDS_MAX  20u
#define RELAYS_MAX 64u

struct member {
	uint64_t id, incarnation;
	struct lb_addr addr;
	uint32_t config_hash;
	uint32_t rtt_us;
	uint32_t index; /* index in lb_membership.order */
	uint8_t state;  /* enum lb_member_state */
	bool changed;   /* has a change to send: it is in lb_membership.changes[sent] */
	bool doomed;    /* suspect here, but dead according to other nodes */
	uint8_t sent;
	uint8_t accusers_count;
	uint32_t accusers[LB_WIRE_ACCUSERS];
	uint64_t since_us;       /* start of its state, on the clock lb_membership.now_us */
	struct lb_list node;     /* in lb_membership.changes */
	struct lb_list expiring; /* in lb_membership.suspects or .gone */
	char version[LB_WIRE_VERSION_MAX];
	char name[];
};

/* Two probes run at a time. They start half a period apart. */
enum { PROBE_NEXT, PROBE_SUCCESSOR, PROBES };

struct probe {
	bool running;
	bool repeated; /* pinged more than once: the answer gives no round-trip time */
	uint8_t stage;
	uint8_t nacks_due; /* helpers whose LB_WIRE_NACK has not arrived yet */
	uint64_t id;
	uint32_t seq;
	uint64_t start_us;
	uint64_t due_us; /* start of the next probe of the same kind */
};

/* A ping that this node sends on behalf of another node. */
struct relay {
	bool running;
	uint32_t seq, their_seq;
	uint64_t their_id;
	struct lb_addr their_addr;
	uint64_t nack_us;
};

/*
 * Entry of the table that is sorted by id. It holds the id, too, so that a search reads no member.
 */
struct slot {
	uint64_t id;
	struct member *m;
};

struct lb_membership {
	struct lb_member_params params;
	struct member *self;
	bool leaving;
	uint64_t clock_us; /* time of the last call, as the caller said */
	uint64_t now_us;   /* the clock without its jumps, see member_advance() */
	uint64_t random;
	uint32_t seq;

	struct slot *sorted;   /* sorted by id */
	struct member **order; /* order of probing */
	uint32_t count, room;
	uint32_t alive; /* members that are alive or suspect, with this node */
	uint32_t dead;
	uint32_t next; /* index in <order> of the next member to probe */

	struct lb_list changes[SENDS_MAX]; /* members with a change, by how often it was sent */
	uint32_t changes_count;
	struct lb_list suspects;
	struct lb_list gone; /* members that are dead or have left, the earliest first */

	struct probe probes[PROBES];
	struct relay relays[RELAYS_MAX];
	uint32_t next_relay;
	uint32_t health;
	bool outranked; /* this node has refuted a report that it lives at another address */

	struct lb_addr *peers;
	size_t peers_count, next_peer;
	bool learned;  /* a new member was found since the last comparison of tables */
	bool complete; /* the whole table of another node has been received */
	bool syncing;  /* has sent LB_WIRE_SYNC and waits for the answer */
	uint32_t sync_seq;
	uint64_t cursor;    /* next id in the comparison of tables */
	uint64_t sync_last; /* last id of the page that this node has sent */

	uint64_t period_us, gossip_due_us, sync_due_us;
	struct lb_member_counts counts;
};

/* --- member_table.c --------------------------------------------------------------------------- */
uint64_t member_random(struct lb_membership *g, uint64_t below);
void member_health(struct lb_membership *g, int by);
/* Returns the index in lb_membership.sorted of the first id that is not below <id>. */
uint32_t member_lower_bound(const struct lb_membership *g, uint64_t id);
struct member *member_find(const struct lb_membership *g, uint64_t id);
/*
 * Adds a member: alive, incarnation 0, and not yet counted in lb_membership.alive. Returns NULL if
 * the table is full or there is no memory.
 */
struct member *member_add(struct lb_membership *g, uint64_t id, const char *name);
void member_remove(struct lb_membership *g, struct member *m);
/*
 * Picks up to <max> different random members that <fits> accepts, never this node. The number of
 * tries is bounded, so it may return fewer than there are.
 */
uint32_t member_pick(struct lb_membership *g, struct member **ret, uint32_t max,
		     bool (*fits)(const struct lb_membership *g, const struct member *m));
/* Returns the next member to probe. NULL: there is none. */
struct member *member_next(struct lb_membership *g);
/* Returns the next living member after this node in the ring of ids. NULL: there is none. */
struct member *member_successor(const struct lb_membership *g);
void member_update_of(const struct member *m, bool with_identity, struct lb_wire_update *u);
/* Queues the state of <m> as a change for all members. */
void member_announce(struct lb_membership *g, struct member *m);
void member_fill(struct lb_membership *g, struct lb_wire_out *out);

/* --- member_out.c ----------------------------------------------------------------------------- */
void member_begin(struct lb_membership *g, struct lb_wire_out *out, enum lb_wire_kind kind,
		  uint64_t target, uint32_t seq);
/* Sends the datagram as it is. */
void member_emit(struct lb_membership *g, const struct lb_addr *to, const struct lb_wire_out *out);
/* Fills the datagram up with changes of members, and sends it. */
void member_send(struct lb_membership *g, const struct lb_addr *to, struct lb_wire_out *out);
void member_view(const struct lb_membership *g, const struct member *m, struct lb_member_view *ret);
void member_event(struct lb_membership *g, const struct member *m, enum lb_member_event event);
/* Counts and reports a sign that the node at <addr> has the name of this one. */
void member_note_twin(struct lb_membership *g, const struct lb_addr *addr);

/* --- member_rumour.c -------------------------------------------------------------------------- */
void member_hear(struct lb_membership *g, const struct lb_wire_update *u);
/*
 * Records that this node has found <m> silent: <m> becomes suspect, or its suspicion is confirmed.
 */
void member_accuse(struct lb_membership *g, struct member *m);
/*
 * Declares suspects dead whose time to object is over. Removes members that have been dead or have
 * left for LB_MEMBER_FORGET_MS.
 */
void member_expire(struct lb_membership *g);
/*
 * Adds to <out> what this node believes about <sender>, unless that is "alive" with at most
 * <incarnation>, which <sender> reports itself.
 */
void member_contradict(struct lb_membership *g, struct lb_wire_out *out, uint64_t sender,
		       uint64_t incarnation);

/* --- member_probe.c --------------------------------------------------------------------------- */
void member_probe_run(struct lb_membership *g);
uint64_t member_probe_due(const struct lb_membership *g);
void member_on_ping(struct lb_membership *g, const struct lb_addr *from,
		    const struct lb_wire_head *head);
void member_on_ack(struct lb_membership *g, const struct lb_wire_head *head);
void member_on_ping_req(struct lb_membership *g, const struct lb_addr *from,
			const struct lb_wire_head *head);
void member_on_nack(struct lb_membership *g, const struct lb_wire_head *head);

/* --- member_sync.c ---------------------------------------------------------------------------- */
void member_sync_run(struct lb_membership *g);
void member_on_sync(struct lb_membership *g, const struct lb_addr *from,
		    const struct lb_wire_head *head);
void member_on_sync_reply(struct lb_membership *g, const struct lb_addr *from,
			  const struct lb_wire_head *head);

#endif
