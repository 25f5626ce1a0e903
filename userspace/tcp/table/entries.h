/* SPDX-License-Identifier: MIT */
/*
 * The grafts of all workers: which entries of the table are taken and by whom, and what an entry
 * says about its connections. Any thread may call these functions, unless their comment says
 * otherwise.
 */
#ifndef LB_TCP_TABLE_ENTRIES_H
#define LB_TCP_TABLE_ENTRIES_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include <lb/flow.h>
#include <lb/flow_end.h>

#include "config/config.h"
#include "flow/slots.h"
#include "kernel/graft/table.h"
#include "loop/doze.h"
#include "rule/find.h"
#include "tcp/table/check/trust.h"
#include "tcp/table/shard.h"

struct lb_failed_tries;
struct lb_flow_events;
struct lb_flows_away;
struct lb_ports;

enum lb_return_cause {
	LB_RETURN_NONE,
#define LB_RETURN(symbol, word, why) LB_RETURN_##symbol,
#include "tcp/table/returns.def"
#undef LB_RETURN
	LB_RETURN_CAUSES_
};
/* The largest values of lb_graft_owner.returning and .returns. */
#define LB_RETURN_CAUSE_MAX 15u
#define LB_RETURNS_MAX      3u

/*
 * Rule and backend of a flow without a session (LB_GRAFT_KEPT). The table cannot name them, because
 * it outlives the daemon. The session writes them before it leaves the entry, or adoption does;
 * from then on they belong to the flow table. NULL: the rule or the backend no longer exists.
 */
struct lb_graft_owner {
	LB_FLOW_SLOTS(rule);
	struct lb_ports *ports; /* held: the port allocator that the entry's port is from */
	struct lb_failed_tries *failed_tries; /* for the access log; NULL: none is known */
	/*
	 * The flow is counted in lb_grafts.kept. A flow that is left to the next daemon never
	 * is.
	 */
	bool counted;
	bool rested;           /* see struct lb_flow_ref */
	bool client_waits : 1; /* its client is left to lb_flow_table_inherit_client() */
	bool checked : 1;      /* the sweep has visited the flow */
	bool has_note : 1;     /* see note.h */
	bool copied : 1;       /* another node may have a copy of it */
	bool astray : 1;       /* its route has long been one that it cannot follow */
	bool stuck : 1;        /* it has failed to return to sockets (return.h) */
	uint8_t returns : 2;   /* how often it has returned before */
	uint8_t returning : 4; /* enum lb_return_cause: why it waits for sockets */
	bool untracked : 1;    /* its client may lack an entry in conntrack without a deletion */
	uint8_t revivals : 2;  /* how often it has gone on after a reset */
	bool delayed : 1;      /* a return has failed before, as in an outage of its route */
	uint32_t astray_s;     /* when that will be so, see lb_graft_is_astray(); 0: not ahead */
	uint32_t asked; /* the last change of routes that the flow table has handled; 0: none yet */
	uint32_t claim_s; /* with LB_GRAFT_ON_CLAIM: when the port has to be held */
};

_Static_assert(sizeof(struct lb_graft_owner) <= 64, "each flow has one");

struct lb_graft_slots {
	void (*release)(struct lb_graft_slots *slots);
};

struct lb_grafts {
	struct lb_graft_table *table;
	struct lb_graft_owner *owners; /* by entry */
	/*
	 * By entry: slots in the connection limits that sessions have lent
	 * (lb_grafts_lend_slots()). <slots_lock> protects them, and is taken before the pools'
	 * locks.
	 */
	struct lb_graft_slots **slots;
	pthread_mutex_t slots_lock;
	char **snis;           /* by entry: see lb_grafts_keep_sni() */
	uint32_t *conntrack_s; /* by entry: when conntrack has to be updated; 0: now */
	struct lb_graft_config config;
	pthread_mutex_t lock;
	uint32_t *free; /* a queue of entry numbers in a ring, under <lock> */
	uint32_t free_first, free_count;
	uint32_t known; /* under <lock>: entries from here on were never in the queue */
	/*
	 * By entry, not 0: an earlier daemon may still use it, however it looks. NULL: none does.
	 */
	uint8_t *foreign;
	int grow_fd; /* readable: the main thread is to call lb_grafts_grow() */
	struct lb_tcp_sysctls sysctls;
	struct lb_graft_trust trust;
	/* Atomic: another daemon hands out the entries, and has the flows without a session. */
	bool lent;
	bool returns_wait;     /* this daemon may end at any moment, and its sockets with it */
	bool spares_ports;     /* atomic: see lb_nat_flows_note_masquerading() */
	uint64_t kept;         /* atomic: flows without a session */
	uint64_t kept_of_nat;  /* atomic: those of <kept> that began on the path `nat` */
	uint64_t inherited_ns; /* atomic: when a flow of another node last came */
	/* Atomic: flows that have returned to sockets. [LB_RETURN_NONE]: returns that failed. */
	uint64_t returns[LB_RETURN_CAUSES_];
	/* The first flow table makes these two, and <foreign>, for all. */
	struct lb_flows_away *away; /* flows that another daemon has */
	struct lb_flow_events *events;
	/* The last result of lb_graft_table_follow(), for a flow table that starts. */
	struct lb_changes last_changes;
	struct lb_doze sweeps[LB_SHARDS_MAX]; /* of the flow tables */
};

/* Lets the sweeps of all flow tables go on, because there may be flows now. Any thread. */
static inline void lb_grafts_wake(struct lb_grafts *grafts)
{
	for (size_t i = 0; i < LB_SHARDS_MAX; i++)
		lb_doze_wake(&grafts->sweeps[i]);
}

/* Counts a flow that the flow tables keep from now on. Any thread. */
static inline void lb_grafts_count_kept(struct lb_grafts *grafts)
{
	if (!__atomic_fetch_add(&grafts->kept, 1, __ATOMIC_SEQ_CST))
		lb_grafts_wake(grafts);
}

/* Prepares the entries of <table>. Those that are free by their stage can be taken. 0 or -errno. */
int lb_grafts_new(struct lb_grafts **ret, struct lb_graft_table *table,
		  const struct lb_graft_config *config);
/* *grafts may be NULL. */
void lb_grafts_free(struct lb_grafts **grafts);
/*
 * Rebuilds the queue of free entries from their stages. Entries that belong to the path of lb/nat.h
 * are not in it. After adoption, before workers run.
 */
void lb_grafts_count_free(struct lb_grafts *g);
/*
 * <lent>: another daemon has the entries from now on. Otherwise they are ours again, and the free
 * ones are counted.
 */
void lb_grafts_lend(struct lb_grafts *g, bool lent);
static inline bool lb_grafts_are_lent(const struct lb_grafts *g)
{
	return __atomic_load_n(&g->lent, __ATOMIC_RELAXED);
}
/* Lets the flows that are to return to sockets wait, or not. <g> may be NULL. */
void lb_grafts_hold_returns(struct lb_grafts *g, bool wait);
/* Adds <entry> to the free ones: an earlier daemon has put it back. Any thread. */
void lb_grafts_add_free(struct lb_grafts *g, uint32_t entry);
/* Returns how many free entries the daemon has, without those of the path `nat`. Any thread. */
uint32_t lb_grafts_count_unused(struct lb_grafts *g);
/*
 * Asks the main thread to let the table grow, if a quarter of its entries have a flow. Any thread.
 */
void lb_grafts_provide(struct lb_grafts *g);
/* Calls lb_graft_table_fit_index() for the flows that there are now. */
void lb_grafts_fit_index(const struct lb_grafts *g);
/* Lets the table grow if that was asked for. Main thread: workers cannot pin the new chunks. */
void lb_grafts_grow(struct lb_grafts *g);
/*
 * Takes a free entry, if necessary from the path `nat`. 0; -ENOSPC when all are taken; -EBUSY when
 * they are lent. Any thread.
 *
 * lb_grafts_put() zeroes an entry, but a BPF program that has just found it may write into it
 * afterwards. So lb_grafts_get() takes the entry that has been free for longest, and zeroes it
 * again.
 */
int lb_grafts_get(struct lb_grafts *g, uint32_t *ret);
void lb_grafts_put(struct lb_grafts *g, uint32_t entry);

/* The tuple with which packets of leg <leg> arrive; leg[].s/daddr and ports must be set. */
void lb_graft_tuple(const struct lb_graft *g, unsigned int leg, struct lb_tuple *ret);
/* Fills in an address as the tables have it: IPv4 in addr[0], <port> in network order. */
void lb_graft_fill_addr(bool ipv6, const __be32 *addr, __be16 port, struct lb_addr *ret);
/* The address of leg <leg>'s peer. */
void lb_graft_peer(const struct lb_graft *g, unsigned int leg, struct lb_addr *ret);
/* The client's address: that of leg 0's peer, or the one that a PROXY header named. */
void lb_graft_client(const struct lb_graft *g, struct lb_addr *ret);
void lb_graft_set_client(struct lb_graft *g, const struct lb_addr *client);
/* Our own address on leg <leg>. */
void lb_graft_own(const struct lb_graft *g, unsigned int leg, struct lb_addr *ret);
/* Returns what the flow tells of its rule. */
struct lb_rule_clues lb_graft_clues(const struct lb_graft *g);
/* Whether that address is the client's (`source: client`). */
bool lb_graft_is_transparent(const struct lb_graft *g, unsigned int leg);
/* Both ends of leg <leg>, for a socket of tcp/table/repair.h. */
struct lb_graft_connection;
void lb_graft_connection_of(const struct lb_graft *g, unsigned int leg,
			    struct lb_graft_connection *ret);
/* Sends a RST to both peers, with the sequence numbers they expect. Any thread. */
void lb_graft_reset_peers(const struct lb_graft *g);
/* The same for the peers on <legs>, which has a bit for each leg. */
void lb_graft_reset_legs(const struct lb_graft *g, unsigned int legs);
#define LB_GRAFT_BOTH_LEGS 3u
/* Makes leg <leg>'s peer tell its acknowledgement and its window: lb_graft_socket_nudge(). */
int lb_graft_nudge_peer(const struct lb_graft *g, unsigned int leg);
/* The MSS that leg <leg>'s peer takes; 0: unknown. */
uint16_t lb_graft_mss(const struct lb_graft *g, unsigned int leg);
/*
 * Whether the backend has sent nothing but its SYN-ACK. A busy server then has no connection yet,
 * and drops the client's data. If it has sent a SYN cookie, it answers a probe with a reset.
 */
bool lb_graft_awaits_accept(const struct lb_graft *g);
/* The same for a flow that has never had a socket of ours, which would have seen an answer. */
bool lb_graft_may_be_cookie(const struct lb_graft *g);
/*
 * True when both sides have closed, or one has reset the flow. The last acknowledgement may still
 * be missing: relay would have ended the flow at this point.
 */
bool lb_graft_is_over(const struct lb_graft *g);
/* True when the peer of <leg> has closed, and the other has acknowledged that and has not. */
bool lb_graft_is_half_closed(const struct lb_graft *g, unsigned int leg);
/* Time of the last new data of either side; CLOCK_MONOTONIC ns. Any thread. */
uint64_t lb_graft_last_data_ns(const struct lb_graft *g);
/* The same for packets of any kind but resets. */
uint64_t lb_graft_last_packet_ns(const struct lb_graft *g);
/* How long after its connect the backend sent its first byte; false: it has not. Any thread. */
bool lb_graft_first_byte(const struct lb_graft *g, uint64_t *us);
/*
 * Removes the entry's keys from the table. Packets that come later go to a socket, if there is one.
 * Harmless when the keys are gone already.
 */
void lb_graft_unhook(struct lb_grafts *grafts, uint32_t entry);
/* Our port of the connection to the backend, host byte order. */
uint16_t lb_graft_port(const struct lb_graft *g);
/* The owner of a flow without a session, or of one that is about to leave its session. */
static inline struct lb_graft_owner *lb_grafts_owner(struct lb_grafts *grafts, uint32_t entry)
{
	return &grafts->owners[entry];
}

/*
 * Takes over <sni>, the server name that the client of <entry> asked for, for the access log. Most
 * flows have none, and then touch no page of this array.
 */
static inline void lb_grafts_keep_sni(struct lb_grafts *grafts, uint32_t entry, char *sni)
{
	if (sni)
		grafts->snis[entry] = sni;
}

/* Gives that name to the caller, who frees it. NULL: there is none. */
static inline char *lb_grafts_take_sni(struct lb_grafts *grafts, uint32_t entry)
{
	char *sni = grafts->snis[entry];

	if (sni)
		grafts->snis[entry] = NULL;
	return sni;
}

/*
 * The session that still has <entry> lends its slots in the connection limits to the flow table,
 * which learns first that the flow is over. The session takes them back with NULL before it ends.
 * <release> gives the slots back to the limits. It runs in the flow table's thread, and the session
 * does not end while it runs.
 */
void lb_grafts_lend_slots(struct lb_grafts *g, uint32_t entry, struct lb_graft_slots *slots);
/* Calls <release> of the lent slots, once. Harmless when no session has lent any. Any thread. */
void lb_grafts_release_slots(struct lb_grafts *g, uint32_t entry);

/* Frees the entry, its keys and its port. <ports>: the backend's port allocator, or NULL. */
void lb_grafts_release(struct lb_grafts *grafts, uint32_t entry, struct lb_ports *ports);

#endif
