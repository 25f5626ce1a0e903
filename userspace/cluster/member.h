/* SPDX-License-Identifier: MIT */
/*
 * Cluster membership: SWIM (Das, Gupta, Motivala 2002) with suspicion, and the local health
 * awareness of Lifeguard (Dadgar, Phillips, Currey 2018).
 *
 * Each period a node probes two others: the next one in an order that is shuffled after each round,
 * and its successor in the ring of node ids. A probe is a ping, which is repeated if it stays
 * unanswered, and then a request to LB_MEMBER_HELPERS other members to ping the node, too. With
 * random probes alone, as in SWIM, one node in twenty stays unprobed for three periods. With the
 * ring, each node is probed at least once a period. A node that does not answer becomes suspect,
 * and all members are told. A suspect that does not object in time is declared dead.
 *
 *	             silent                    time is up
 *	ALIVE ------------------> SUSPECT ------------------> DEAD --+
 *	  ^   <------------------    |                          |    | removed after
 *	  |    "I am here", with a   |                          |    | LB_MEMBER_FORGET_MS
 *	  |    higher incarnation    +---- "I leave" --> LEFT --+----+
 *	  +---------- a higher incarnation: it is back ---------+
 *
 * A suspect has between one and six times 4 * log10(nodes) periods to object. The time shrinks with
 * the number of nodes that have found the suspect silent by themselves. A report of another node
 * never turns a member from ALIVE into DEAD at once: the member becomes SUSPECT first and has time
 * to object. So when two halves of a partitioned cluster meet again, no node declares a member dead
 * just because the other half did.
 *
 * Incarnations: a node's report about itself counts by its incarnation number, which only the node
 * itself raises. The number begins as the wall-clock time of the node's start, so a restarted node
 * outranks its earlier run. If the clock was set back in between, the node learns from the first
 * answer which number the others know, and continues above it.
 *
 * Changes of members travel with every datagram. Each node sends each change 4 * log10(nodes)
 * times, the least sent first. A slow comparison of tables, a page of ids at a time, repairs what
 * was lost.
 *
 * Time in which the process did not run does not count. If the clock jumps by more than a period
 * between two calls (a stopped process, a suspended machine), no timeout advances by that jump.
 *
 * Deterministic: time, randomness and the network are arguments. Only one thread at a time may use
 * a membership. It allocates memory only for peers that are set and for new members, of which there
 * are at most members_max.
 */
#ifndef LB_CLUSTER_MEMBER_H
#define LB_CLUSTER_MEMBER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "cluster/wire.h"

#define LB_MEMBER_PERIOD_MS  1000u
#define LB_MEMBER_HELPERS    3u
#define LB_MEMBER_HEALTH_MAX 8u
#define LB_MEMBER_FORGET_MS  (60u * 60u * 1000u)
#define LB_MEMBER_MAX        65536u

struct lb_membership;

struct lb_member_view {
	uint64_t id;
	uint64_t incarnation;
	/* All pointers here belong to the membership and are valid during the call only. */
	const char *name;
	const char *version;
	const struct lb_addr *addr;
	uint32_t config_hash;
	enum lb_member_state state;
	uint32_t rtt_us;   /* smoothed round-trip time; 0: never measured */
	uint64_t since_ms; /* how long it has been in this state */
	bool self;
};

enum lb_member_event {
	LB_MEMBER_JOINED, /* a new one, or one that was dead or had left */
	LB_MEMBER_SUSPECTED,
	LB_MEMBER_REFUTED, /* no longer suspect: it has objected */
	LB_MEMBER_CHANGED, /* has another address, version or configuration */
	LB_MEMBER_DIED,
	LB_MEMBER_WENT,      /* has left */
	LB_MEMBER_FORGOTTEN, /* removed from the table */
};

/*
 * Callbacks, called from within the functions below. They must not call functions that change the
 * membership.
 */
struct lb_member_ops {
	void (*send)(void *arg, const struct lb_addr *to, const uint8_t *bytes, size_t len);
	void (*changed)(void *arg, const struct lb_member_view *m, enum lb_member_event event);
	/*
	 * Member <sender>, which is alive or suspect, has sent a section that is not about the
	 * membership. NULL: such sections are ignored.
	 */
	void (*section)(void *arg, uint64_t sender, enum lb_wire_section kind, const uint8_t *bytes,
			size_t len);
	/* The node at <addr> has the name of this one. May be NULL. */
	void (*twin)(void *arg, const struct lb_addr *addr);
};

struct lb_member_params {
	/* This node. Its name must be valid, and other nodes must be able to reach its address. */
	struct lb_wire_identity self;
	uint64_t incarnation; /* start of this node by the wall clock, ms since 1970 */
	uint64_t seed;        /* random, not 0 */
	uint32_t period_ms;
	uint32_t members_max;            /* this node included; 2..LB_MEMBER_MAX */
	const struct lb_member_ops *ops; /* not copied */
	void *arg;
};

struct lb_member_counts {
	uint64_t sent, sent_bytes, received;
	uint64_t malformed;   /* dropped: violates the format in wire.h, or another version */
	uint64_t misdirected; /* dropped: addressed to another node */
	uint64_t twins;       /* signs of another node with this node's name */
	uint64_t full;        /* members not added: the table is full, or no memory */
	uint64_t probes, probes_failed, suspicions, deaths, refutations, pauses;
};

/* Returns 0, -EINVAL or -ENOMEM. Copies <params>. */
int lb_member_new(struct lb_membership **ret, const struct lb_member_params *params,
		  uint64_t now_us);
/* Does nothing if *g is NULL. */
void lb_member_free(struct lb_membership **g);

/*
 * Sets the addresses that this node contacts while it knows no other member, and from time to time
 * later. They are copied, and may include this node's own address. Returns 0, or -ENOMEM and the
 * old addresses stay.
 */
int lb_member_set_peers(struct lb_membership *g, const struct lb_addr *peers, size_t count);
/* Sets the hash of this node's configuration, and tells all members if it has changed. */
void lb_member_set_config(struct lb_membership *g, uint32_t config_hash);

/* Does what is due at <now_us>: timeouts, probes, comparison of tables, changes. */
void lb_member_run(struct lb_membership *g, uint64_t now_us);
/*
 * Returns when to call lb_member_run() next, on the clock of <now_us>. Each call of another
 * function may make it due earlier.
 */
uint64_t lb_member_due(const struct lb_membership *g);
/*
 * Handles a received datagram, after decryption if it was encrypted. A malformed datagram is
 * counted and dropped.
 */
void lb_member_receive(struct lb_membership *g, uint64_t now_us, const struct lb_addr *from,
		       const uint8_t *bytes, size_t len);
/*
 * Sends a section to member <id>. Returns 0, -ENOENT if the member is unknown, dead or has left, or
 * -EMSGSIZE beyond lb_member_section_max().
 */
int lb_member_say(struct lb_membership *g, uint64_t id, enum lb_wire_section kind,
		  const uint8_t *bytes, size_t len);
size_t lb_member_section_max(void);

/* From now on this node only tells the other members that it leaves. */
void lb_member_withdraw(struct lb_membership *g, uint64_t now_us);
/* Whether enough members have been told that this node leaves. */
bool lb_member_left(const struct lb_membership *g);

/* Calls <fn> for each member: this node first, then the others in the order of their ids. */
void lb_member_each(const struct lb_membership *g,
		    void (*fn)(void *arg, const struct lb_member_view *m), void *arg);
/* Number of members that are alive or suspect, including this node. */
uint32_t lb_member_alive(const struct lb_membership *g);
/*
 * Local health of this node (Lifeguard). 0 is good. Up to LB_MEMBER_HEALTH_MAX: this node gets
 * answers late, so it waits longer before it suspects others.
 */
uint32_t lb_member_health(const struct lb_membership *g);
/*
 * Time that a suspect has to object when <others> other members have confirmed that it is silent.
 */
uint64_t lb_member_suspicion_ms(const struct lb_membership *g, uint32_t others);
const struct lb_member_counts *lb_member_counts(const struct lb_membership *g);

#endif
