/* SPDX-License-Identifier: MIT */
/*
 * The cluster membership on the network: connects the protocol in cluster/member with a UDP socket,
 * encryption (cluster/cipher), the clocks and a timer.
 *
 * The thread of the event loop calls these functions unless a comment says otherwise. Before the
 * loop runs, the thread that builds it does. One event-loop iteration reads at most LB_GOSSIP_BATCH
 * datagrams. If there is a key file, a datagram that is not encrypted with one of its keys, or was
 * received before, gets no answer and only increases a counter.
 */
#ifndef LB_CLUSTER_GOSSIP_H
#define LB_CLUSTER_GOSSIP_H

#include "cluster/cipher.h"
#include "cluster/member.h"
#include "config/config.h"
#include "loop/loop.h"

#define LB_GOSSIP_BATCH       64u
#define LB_GOSSIP_MEMBERS_MAX 4096u
#define LB_GOSSIP_WHY_MAX     256

struct lb_gossip;

struct lb_gossip_opts {
	const struct lb_cluster_config *config; /* used during the call only, as are the strings */
	const char *name;
	const char *version;
	uint32_t config_hash;
	struct lb_loop *loop;
	/* Member <m> has changed. <alive> members are alive or suspect now, including this node. */
	void (*changed)(void *arg, const struct lb_member_view *m, enum lb_member_event event,
			uint32_t alive);
	/*
	 * The clock of the node at <from> is <ahead_ms> ahead of this node's clock, or behind it if
	 * negative. Its datagrams are dropped. Called at most once a minute.
	 */
	void (*clock)(void *arg, const struct lb_addr *from, int64_t ahead_ms);
	/* The node at <addr> has the name of this one. Called at most once a minute. */
	void (*twin)(void *arg, const struct lb_addr *addr);
	void *arg;
};

/* Gets the sections of one kind. The structure is a member of its user's. */
struct lb_gossip_listener {
	void (*receive)(struct lb_gossip_listener *l, uint64_t id, const uint8_t *bytes,
			size_t len);
	/* Like lb_gossip_opts.changed. May be NULL. */
	void (*changed)(struct lb_gossip_listener *l, const struct lb_member_view *m,
			enum lb_member_event event);
};

struct lb_gossip_report {
	struct lb_member_counts counts;
	uint64_t opened[LB_CIPHER_VERDICTS]; /* received datagrams; without a key: all 0 */
	uint64_t unsent;                     /* datagrams not sent because of an error */
	uint64_t overflowed;                 /* datagrams dropped: the receive buffer was full */
	bool encrypted;
	uint32_t states[LB_MEMBER_LEFT + 1]; /* members by state, this node included */
	uint32_t health;
	/*
	 * Time that a suspect has to object when two other members have confirmed that it is
	 * silent.
	 */
	uint64_t suspicion_ms;
};

/* Creates the membership, without a socket. Returns 0, or -errno with the reason in <why>. */
int lb_gossip_open(struct lb_gossip **ret, const struct lb_gossip_opts *opts,
		   char why[LB_GOSSIP_WHY_MAX]);
/*
 * Binds a socket to <addr>, and starts to send and receive. Returns 0, or -errno with the reason in
 * <why>.
 */
int lb_gossip_bind(struct lb_gossip *g, const struct lb_addr *addr, char why[LB_GOSSIP_WHY_MAX]);
/*
 * Stops sending and receiving, and closes the socket. To be called by the loop's thread, or when
 * the loop does not run any more.
 */
void lb_gossip_unbind(struct lb_gossip *g);
/* Gives the sections of <kind> to <l>, which outlives the loop's thread. */
void lb_gossip_listen(struct lb_gossip *g, enum lb_wire_section kind, struct lb_gossip_listener *l);
/* Does nothing if *g is NULL. */
void lb_gossip_close(struct lb_gossip **g);

/*
 * Sets the addresses where this node looks for other members. Any thread may call it. Returns 0 or
 * -ENOMEM.
 */
int lb_gossip_set_peers(struct lb_gossip *g, const struct lb_addr *peers, size_t count);
/* Announces the hash of a new configuration of this node. Any thread may call it. */
void lb_gossip_set_config(struct lb_gossip *g, uint32_t config_hash);
/*
 * Replaces the keys by those in the file <path>. Any thread may call it. Returns 0, or -errno with
 * the reason in <why>, and the old keys stay in use.
 */
int lb_gossip_read_keys(struct lb_gossip *g, const char *path, char why[LB_GOSSIP_WHY_MAX]);
/*
 * Sends node <id> a section of up to lb_member_section_max() bytes. It is lost if the node is not
 * present. Any thread may call it, but no callback and no listener: they run under the same lock.
 */
void lb_gossip_say(struct lb_gossip *g, uint64_t id, enum lb_wire_section kind,
		   const uint8_t *bytes, size_t len);
/* Starts to tell the other members that this node leaves. */
void lb_gossip_withdraw(struct lb_gossip *g);
/* Whether enough members have been told that this node leaves. */
bool lb_gossip_left(const struct lb_gossip *g);

/*
 * Reads the state at one moment. Calls <fn>, unless it is NULL, for each member, this node first.
 * Any thread may call it.
 */
void lb_gossip_look(struct lb_gossip *g, struct lb_gossip_report *report,
		    void (*fn)(void *arg, const struct lb_member_view *m), void *arg);

#endif
