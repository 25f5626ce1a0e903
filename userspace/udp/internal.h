/* SPDX-License-Identifier: MIT */
/*
 * What the files of udp/ share.
 *
 *   listener.c  the sockets that clients send to; range.c serves wide ranges of ports
 *   shard.c     how the workers share the flows, with inbox.c, lane.c and turn.c
 *   forward.c   finds the flow of each datagram, and sends it on: io.c and send.c
 *   begin.c     admits a client, and gives it a backend and a port
 *   source.c    the address that a flow leaves from; client_port.c if it is the client's
 *   retry.c     a backend has refused a datagram
 *   passive.c   what answers and silence say about a backend, with silence.c
 *   stay.c      whether a flow outlasts the troubles of its backend and of the network
 *   flow.c      counts, times and ends a flow, and lets its port rest
 *   evict.c     ends idle flows when room runs out; keep_tracked.c keeps them in conntrack
 *   store.c     visits many flows
 *   drain.c     how long a stop waits for a flow; flow_socket.c lets one outlive its listener
 *   report.c    what lbctl, the metrics and the log show
 *   adopt.c     takes the flows of an earlier daemon, and leaves them to the next
 *   copy/       lets other nodes continue flows, and continues theirs
 */
#ifndef LB_UDP_INTERNAL_H
#define LB_UDP_INTERNAL_H

#include <lb/flow.h>

#include "backend/balance/select.h"
#include "backend/balance/tried.h"
#include "backend/failed_tries.h"
#include "flow/slots.h"
#include "udp/inbox.h"
#include "udp/io.h"
#include "udp/ports.h"
#include "udp/silence.h"
#include "udp/stay.h"
#include "udp/udp.h"

/* A timer that fires during a pause is put off by this time. */
#define LB_UDP_PAUSE_MS 100u
/* Interval at which a flow that drains is asked whether it is still needed. */
#define LB_UDP_DRAIN_LOOK_MS 20u
/* Most flow sockets. Before Linux 6.13, each datagram to an address passes all of its sockets. */
#define LB_UDP_FLOW_SOCKETS 1024u

/* What the reader of a listener has seen in its turn. */
struct lb_udp_turn_at {
	uint32_t kept;   /* new clients that it has kept for itself */
	uint32_t streak; /* datagrams in a row that went to <last> */
	struct lb_udp *last;
};

struct lb_udp_listener {
	struct lb_watch watch;
	struct lb_list node;          /* in lb_udp_common.listeners */
	struct lb_udp_listener *next; /* with the same port */
	struct lb_udp *reader;        /* only its thread uses <watch>, <wait> and <turn> */
	struct lb_udp_turn_at turn;
	const struct lb_rule *rule;
	struct lb_addr addr;
	struct lb_udp_socket socket;
	struct lb_timer wait; /* while its datagrams wait in the socket */
	uint32_t overflows;   /* lb_udp_overflows_of() the socket, as far as it is counted */
	uint16_t via;         /* lb_hidden_port() of the socket */
	bool shared;          /* we have bound the socket with SO_REUSEPORT */
	bool is_own;     /* we have bound the socket, so no service manager listens on after us */
	bool needs_home; /* only the home can keep its flows */
	bool has_limits; /* its clients are admitted in the order in which they came */
	bool is_being_read; /* atomic: datagrams may have left the socket, and have no lane yet */
	bool leaves;        /* it is about to take no further datagram */
};

/* The socket of one flow towards its client, in place of the listener. */
struct lb_udp_flow_socket {
	struct lb_watch watch;
	struct lb_timer look;
	struct lb_udp *udp;         /* NULL: this one is free */
	struct lb_udp_entry *entry; /* NULL: the flow has ended */
	struct lb_udp_socket socket;
	uint64_t since_ns;
	uint16_t port;
};

/* The backends that have failed a client. */
struct lb_udp_history {
	struct lb_tried tried;
	struct lb_failed_tries *failed;
	uint32_t tries;
	bool has_spare; /* it gets the try of lb_sticky_is_failing() */
};

/* Whether conntrack keeps a flow until its end: see keep_tracked.h. */
enum lb_udp_extension {
	LB_UDP_NOT_EXTENDED,
	LB_UDP_EXTENDED,
	LB_UDP_EXTENDED_ON_BUDGET,
};

/* The question to conntrack before a flow's first datagram leaves: see offload/offload.h. */
enum lb_udp_check {
	LB_UDP_NO_CHECK,
	LB_UDP_CHECK_WANTED,
	LB_UDP_CHECK_QUEUED,
};

/* What the daemon alone knows of an entry. It has the number of its struct lb_udp_flow. */
struct lb_udp_entry {
	struct lb_list node;    /* in lb_udp.open or lb_udp_common.free */
	struct lb_list sibling; /* in lb_udp.by_backend, with <is_open> */
	/* In the queues of evict.c, with <is_evictable>. */
	struct lb_list evictable, evictable_in_pair;
	struct lb_timer timer;
	struct lb_udp_stay stay;
	struct lb_udp *udp; /* its keeper */
	struct lb_udp_port *port;
	struct lb_udp_entry *next_translated; /* in its chain of lb_udp_common.translated */
	LB_FLOW_SLOTS(rule);                  /* <rule> is NULL while the port rests */
	struct lb_udp_history *history;       /* NULL: no backend has failed it */
	uint64_t renew_ms;                    /* when its entries in conntrack are due */
	uint64_t tracked_ns;                  /* lb_udp_last_ns() when they were last due */
	bool is_stream;                       /* it was one then */
	bool is_untracked; /* its client's entry was missing, and no datagram has passed since */
	bool is_evictable;
	enum lb_udp_extension extension : 8;
	enum lb_carrier_id carrier : 8;
	enum lb_why why : 8; /* it is not in the kernel */
	uint8_t counted_on;  /* with <is_open>: its index in lb_udp.on_path */
	bool is_open;        /* from lb_udp_watch() until its port rests */
	bool opening[2];     /* the gate of that leg is in lb_udp_offload.opening */
	bool answered;       /* the first answer is counted */
	bool served;         /* the backend has answered, or has long enough not refused */
	bool moved;          /* it rests, and its flow goes on in another entry */
	bool has_retry;      /* it rests, and a datagram that is refused begins a new flow */
	bool unawaited;      /* the stop does not wait for it */
	bool rested;         /* during the stop, no peer has seemed to need it at some time */
	bool is_parked;      /* it waits for the node that gets its source: copy/copy.h */
	uint8_t check;       /* enum lb_udp_check */
	uint16_t looked_s;   /* when its client's entry was last looked up */
	uint16_t socket;     /* 1 + its index in <flow_sockets>; 0: it has none */
};

#define LB_UDP_BACKEND_LISTS 4096u
#define LB_UDP_BUSY_RULES    1024u /* further rules share the words of these */

/* The walk that ends the flows whose backend is out. */
struct lb_udp_sweep {
	struct lb_task task;
	struct lb_flow_cursor at;
	bool again;  /* backends have changed after the walk began */
	bool posted; /* atomic: a message about a change is on its way */
};

/* Whether the rule with the id <rule> had an eligible backend. */
struct lb_udp_eligible {
	uint64_t rule, at_ns;
	bool any;
};

/* How many listeners filled their batch: in the iteration at <at_ns>, and in the one before. */
struct lb_udp_backlog {
	uint64_t at_ns;
	uint32_t now, before;
};

/* Whether this host had the source address <own> in the event-loop iteration at <at_ns>. */
struct lb_udp_presence {
	lb_mapped_ip own;
	uint64_t at_ns;
	bool is_here;
};

/* What all shards have in common. */
struct lb_udp_common {
	struct lb_udp *shards[LB_UDP_SHARDS_MAX + 1]; /* up to a NULL; the home comes last */
	struct lb_udp_entry *entries;
	uint8_t *keepers;             /* atomic; by entry: 1 + the index of its keeper, or 0 */
	uint32_t *answers_weights;    /* atomic; by entry: of its answers in the inboxes */
	struct lb_udp_copied *copied; /* by entry */
	uint64_t *forgotten;          /* atomic; see lb_udp_is_forgotten() */
	uint32_t writer;              /* lb_udp_record.writer */
	struct lb_udp_lanes *lanes;   /* NULL: there is only one shard */
	struct lb_udp_ranges *ranges;
	struct lb_select_observer observer;

	/* These change only in a barrier. */
	bool in_barrier;
	uint32_t home_listeners; /* those with <needs_home>: see turn.h */
	uint64_t finish_ns;      /* when the daemon took the last question; 0: not yet */
	struct lb_list listeners;
	struct lb_udp_listener *by_port[UINT16_MAX + 1];

	/* Only the home uses these. */
	bool others_run, others_wait;
	uint32_t barrier_depth;
	pthread_barrier_t meeting; /* all workers pass it when a barrier begins, and when it ends */
	struct lb_list closed;     /* listeners that events of this iteration may still point to */
	struct lb_task free_closed;
	struct lb_timer caught_up; /* gives the listeners their usual buffers after a takeover */
	uint32_t flow_sockets_count;
	struct lb_udp_flow_socket flow_sockets[LB_UDP_FLOW_SOCKETS];

	/* These are atomic. */
	uint32_t dealt;        /* new clients that were dealt out: see turn.h */
	uint64_t warn_ms[2];   /* no warning before then: of ports, of the table */
	uint64_t firewall_ms;  /* when the firewall last changed */
	uint64_t nat_until_ms; /* so long this host is taken to translate our datagrams */
	uint64_t error_ns[LB_UDP_BACKEND_LISTS]; /* the last error of the flows of such a list */
	uint64_t doubtful_ms[LB_UDP_BUSY_RULES]; /* when a rule's bucket in copy/put.c is full */
	int32_t busy_copies;                     /* flows with lb_udp_copied.is_busy */

	pthread_mutex_t ring_lock;
	/* Anybody can forge a flood, so all shards together write the lines of one worker. */
	pthread_mutex_t refusals_lock;
	struct lb_refusal_lines refusals;
	/*
	 * For the members below, lb_udp_meta.used and lb_source.picked. A thread may take it while
	 * it has the lock of the ports.
	 */
	pthread_mutex_t lock;
	struct lb_list free; /* the entries below lb_udp_meta.used that are FREE */
	uint64_t free_count; /* any thread reads it */
	struct lb_udp_silences silences;
	/* The flows with two ports, hashed by lb_udp_socket_key(): see client_port.h. */
	uint32_t translated_count;
	struct lb_udp_entry *translated[1u << 17];
};

/* A shard: see shard.h. */
struct lb_udp {
	struct lb_udp_opts opts; /* with the account of its own worker */
	struct lb_udp_common *common;
	struct lb_udp *home;
	uint32_t index;               /* in common->shards */
	struct lb_udp_entry *entries; /* of all shards */
	struct lb_loop *loop;
	struct lb_udp_inbox inbox;
	struct lb_flow_store store;
	bool paused; /* another daemon may write the table and read the sockets: see adopt.h */
	struct lb_udp_offload *offload; /* NULL: the kernel forwards nothing */
	struct lb_udp_io *io;
	struct lb_udp_lane *lanes_done; /* they wait for the next flush */
	struct lb_task flush, barrier;
	struct lb_udp_ports *ports;
	struct lb_udp_evict *evict;
	struct lb_udp_tracked *tracked;
	struct lb_list open; /* struct lb_udp_entry, oldest first */
	struct lb_udp_backlog backlog;
	struct lb_udp_sweep sweep;
	struct lb_udp_eligible eligible[64]; /* a cache */
	struct lb_udp_presence presence[16]; /* a cache */
	uint64_t stop_ns;                    /* when the daemon began to drain; 0: it serves */
	struct lb_timer drain;
	struct lb_flow_cursor drain_at;
	/* See struct lb_udp_report. Any thread reads them. */
	uint64_t open_count, awaited_count, late, sent;
	uint64_t on_path[LB_CARRIER_MAX_];
	struct lb_list by_backend[LB_UDP_BACKEND_LISTS]; /* open flows: lb_udp_flows_at() */
};

static inline uint32_t lb_udp_number(const struct lb_udp_entry *e)
{
	return (uint32_t)(e - e->udp->entries);
}

static inline struct lb_udp_flow *lb_udp_flow_of(const struct lb_udp_entry *e)
{
	return &e->udp->opts.table.flows[lb_udp_number(e)];
}

/* Whether <f> has had one question, and will end with one answer. */
static inline bool lb_udp_awaits_only_answer(const struct lb_udp_flow *f)
{
	return f->answers == 1 &&
	       __atomic_load_n(&f->side[LB_LEG_CLIENT].datagrams, __ATOMIC_RELAXED) == 1;
}

static inline struct lb_udp_flow_socket *lb_udp_flow_socket_of(const struct lb_udp_entry *e)
{
	return e->socket ? &e->udp->common->flow_sockets[e->socket - 1] : NULL;
}

/* Whether the flows of <rule> end with their last answer. */
static inline bool lb_udp_counts_answers(const struct lb_rule *rule)
{
	return rule->config->udp.answers && rule->config->udp.answers != LB_ANSWERS_ANY;
}

/* Whether a client of <rule> may need its backend for more than one question. */
static inline bool lb_udp_has_conversations(const struct lb_rule *rule)
{
	return rule->config->udp.answers == LB_ANSWERS_ANY && !rule->config->udp.per_datagram;
}

/* The list that has the open flows of a backend, and perhaps those of others. */
static inline struct lb_list *lb_udp_flows_at(struct lb_udp *u, uint64_t backend_id)
{
	return &u->by_backend[backend_id % LB_UDP_BACKEND_LISTS];
}

/* The path of <f> while the kernel forwards it. */
static inline enum lb_carrier_id lb_udp_kernel_path(const struct lb_udp_flow *f)
{
	return f->was_prepared ? LB_CARRIER_NAT : LB_CARRIER_GRAFT;
}

/* Returns the shard that keeps <entry>. NULL: it is FREE, or LB_UDP_NO_ENTRY. */
static inline struct lb_udp *lb_udp_keeper(const struct lb_udp *u, uint32_t entry)
{
	const struct lb_udp_common *c = u->common;
	uint8_t keeper = 0;

	if (entry != LB_UDP_NO_ENTRY)
		keeper = __atomic_load_n(&c->keepers[entry], __ATOMIC_ACQUIRE);
	return keeper ? c->shards[keeper - 1] : NULL;
}

static inline void lb_udp_set_keeper(const struct lb_udp *u, uint32_t entry,
				     const struct lb_udp *keeper)
{
	__atomic_store_n(&u->common->keepers[entry], keeper ? keeper->index + 1 : 0,
			 __ATOMIC_RELEASE);
}

/* Returns the <entry> that the index has led to, if <u> keeps it; else NULL. */
static inline struct lb_udp_entry *lb_udp_kept(struct lb_udp *u, uint32_t entry)
{
	return lb_udp_keeper(u, entry) == u ? &u->entries[entry] : NULL;
}

/* Returns the entry of <u> that takes datagrams with <key> from <leg>; NULL: there is none. */
static inline struct lb_udp_entry *lb_udp_find(struct lb_udp *u, unsigned int leg,
					       const struct lb_udp_key *key)
{
	return lb_udp_kept(u, lb_udp_table_find(&u->opts.table, leg, key));
}

/* --- listener.c ------------------------------------------------------------------------------- */

/* Returns the listener that gets datagrams to <own>; NULL: there is none. */
struct lb_udp_listener *lb_udp_listener_at(struct lb_udp *u, const struct lb_addr *own);
/* Lets the reader of <l> watch it, or ends that. */
void lb_udp_listener_watch(struct lb_udp_listener *l);
void lb_udp_listener_unwatch(struct lb_udp_listener *l);
/* Whether the datagrams of <l> have to wait in its socket. It is then not read for a moment. */
bool lb_udp_listener_waits(struct lb_udp_listener *l);
/* Returns another socket at <own>, which is an address of <l>, or -errno. In a barrier. */
int lb_udp_listener_bind_beside(const struct lb_udp_listener *l, const struct lb_addr *own);
/* Forwards the questions that have come. The kernel refuses further ones at our own sockets. */
void lb_udp_listeners_refuse_questions(struct lb_udp *u);
/* Lets the kernel give new conversations to the other daemons that share the listeners. */
void lb_udp_listeners_exit_group(struct lb_udp *u);
/* Closes all listeners. Events of this iteration may point to them, so they are freed after it. */
void lb_udp_listeners_close(struct lb_udp *u);
/* Frees the closed listeners, outside of an event-loop iteration. */
void lb_udp_listeners_fini(struct lb_udp *u);

/* --- adopt.c ---------------------------------------------------------------------------------- */

/* Returns the backend of another daemon's flow, with a reference. NULL: there is no memory. */
struct lb_backend *lb_udp_adopt_backend(const struct lb_rule *rule, uint32_t backend_hash,
					const struct lb_addr *addr);
/* Returns the shard that should keep such a flow. <port> is its local port. */
struct lb_udp *lb_udp_shard_for(struct lb_udp *home, uint16_t port);
/* Counts the flow of <e>, which has its rule, wherever begin.c would have. No limit refuses it. */
void lb_udp_adopt_enter(struct lb_udp_entry *e, struct lb_backend *backend);
/* After a reload, gives the open flow <e> to the rule at its address, if that has its server. */
void lb_udp_adopt_follow(struct lb_udp_entry *e);

/* --- drain.c ---------------------------------------------------------------------------------- */

/* Whether <e> has had more than one exchange, and may go on after any pause. */
bool lb_udp_converses(const struct lb_udp_entry *e);
/* Whether a peer still seems to need <e>, which has been draining since <since_ns>. */
bool lb_udp_is_needed(const struct lb_udp_entry *e, uint64_t since_ns);

/* --- flow_socket.c ---------------------------------------------------------------------------- */

/*
 * In a barrier, gives <e> a socket in place of <l>, for `timeouts.drain_ms`. False: it gets none.
 */
bool lb_udp_flow_socket_open(struct lb_udp_entry *e, const struct lb_udp_listener *l);
/*
 * Closes the flow sockets with <port>, for which a reload opens a listener. With 0 it closes all,
 * and their flows end unless they have a listener.
 */
void lb_udp_close_flow_sockets(struct lb_udp *u, uint16_t port);
/* <e> has ended. Its socket, if it has one, may still be used for the last answer. */
void lb_udp_flow_socket_release(struct lb_udp_entry *e);

/* --- forward.c -------------------------------------------------------------------------------- */

/* Forwards a batch of <l>, in a barrier. */
void lb_udp_read_listener(struct lb_udp_listener *l);
void lb_udp_on_listener(struct lb_watch *w, uint32_t events);
void lb_udp_on_flow_socket(struct lb_watch *w, uint32_t events);
void lb_udp_on_port(void *arg, struct lb_udp_port *port, uint32_t events);
/* Sends <m> on its way again, as if <client> had just sent it to <own>. It needs no token. */
void lb_udp_ask_anew(struct lb_udp *u, const struct lb_addr *client, const struct lb_addr *own,
		     const struct lb_udp_message *m);
/*
 * Forwards the answers that still wait at the port of <e>, whose rest is over. They have come in
 * time, and must not go to the port's next client. False: some may still be on their way.
 */
bool lb_udp_catch_up(struct lb_udp_entry *e);
/* The callbacks of struct lb_udp_sender. */
void lb_udp_before_sending(void *arg, const struct lb_udp_parcel *all, uint32_t count);
void lb_udp_on_unsent(void *arg, uint64_t tag, const struct lb_udp_message *m, int error);
/* Sends <m>, which another backend has refused, to that of <e>. It was counted when it came. */
void lb_udp_ask_again(struct lb_udp_entry *e, const struct lb_udp_message *m);

/* --- begin.c ---------------------------------------------------------------------------------- */

/* A client whose datagram needs a flow. */
struct lb_udp_client {
	const struct lb_rule *rule;
	struct lb_addr addr;
	struct lb_udp_key key;
	/* Owned, and the flow takes it over. With a history the client pays no token again. */
	struct lb_udp_history *history;
	struct lb_udp_question *question; /* NULL: it is a retry, which cannot be passed on */
	struct lb_udp *onward;            /* result: this shard must give the client its flow */
};

/*
 * Returns the client's open flow, which may be new. The client's lane must end at <u>. NULL: it has
 * to go c->onward, it was refused and that is counted, or its flow has just gone to another node.
 */
struct lb_udp_entry *lb_udp_flow_for(struct lb_udp *u, struct lb_udp_client *c);
/* Like lb_udp_entry_take(), but it evicts a flow if the table is full. */
struct lb_udp_entry *lb_udp_entry_find_room(struct lb_udp *u);
/*
 * Gives the flow <e> a backend that is not in its history. Returns its new entry, and <e> rests.
 * NULL: there is none, and <e> is unchanged.
 */
struct lb_udp_entry *lb_udp_move(struct lb_udp_entry *e);

/* --- source.c --------------------------------------------------------------------------------- */

/* How old the knowledge may be that this host still has an address. */
enum lb_udp_look {
	LB_UDP_LOOK_LATELY,      /* a second, which needs no system call */
	LB_UDP_LOOK_NOW,         /* of this event-loop iteration */
	LB_UDP_LOOK_AFTER_ERROR, /* newer than the error that a datagram has just met */
};

/* Whether this host has lost the address that the open flow <e> sends from. */
bool lb_udp_lost_source(const struct lb_udp_entry *e, enum lb_udp_look look);
/* Whether <e> gets no answers, and the route to its backend has another source address by now. */
bool lb_udp_source_is_outdated(const struct lb_udp_entry *e);
struct lb_source;
/* Returns the address that datagrams of <s> leave from. It has no family without a route to <b>. */
struct lb_addr lb_udp_source_address(const struct lb_udp *u, const struct lb_backend *b,
				     struct lb_source *s);

/* --- retry.c ---------------------------------------------------------------------------------- */

/*
 * A datagram of <e> did not reach a backend's program, because of the positive errno <error>. <m>
 * is that datagram; NULL: it is lost.
 */
void lb_udp_refused(struct lb_udp_entry *e, const struct lb_udp_message *m, int error);
/* Acts on the ICMP errors that <port> has got. */
void lb_udp_read_errors(struct lb_udp *u, struct lb_udp_port *port);
/* Does nothing for NULL inside. */
void lb_udp_history_free(struct lb_udp_history **h);

/* --- passive.c -------------------------------------------------------------------------------- */

/* When <b> has last answered any client. */
static inline uint64_t lb_udp_answered_ns(const struct lb_backend *b)
{
	return __atomic_load_n(&b->answered_ns, __ATOMIC_RELAXED);
}

/* Further answers have come for the open flow <e>. */
void lb_udp_heard(struct lb_udp_entry *e);
/* The open flow <e> has lasted for a second, or for its idle time, and ICMP has not refused it. */
void lb_udp_unrefused(struct lb_udp_entry *e);
/* The open flow <e> is about to end because it is idle. */
void lb_udp_timed_out(const struct lb_udp_entry *e);
/*
 * The open flow <e> is not idle, but perhaps only because its client asks again and again. False:
 * it must end, so that the client tries another backend.
 */
bool lb_udp_still_waits(const struct lb_udp_entry *e);

/* --- flow.c ----------------------------------------------------------------------------------- */

/* Makes <u> the keeper of <entry>, and returns it. It holds nothing and is in no list. */
struct lb_udp_entry *lb_udp_entry_init(struct lb_udp *u, uint32_t entry);
/* Takes a FREE entry, with nothing filled in. NULL: the table is full. */
struct lb_udp_entry *lb_udp_entry_take(struct lb_udp *u);
/* Adds <e>, which is FREE, to the free entries. */
void lb_udp_entry_set_free(struct lb_udp_entry *e);
/* Gives back <e> and its port. It holds nothing else. */
void lb_udp_entry_give_back(struct lb_udp_entry *e);
/* Begins to time <e>, whose flow is OPEN. */
void lb_udp_watch(struct lb_udp_entry *e);
/* Takes <e> out of the lists of open flows. */
void lb_udp_unwatch(struct lb_udp_entry *e);
struct lb_addr lb_udp_client_of(const struct lb_udp_flow *f);
/* Returns the address that the client sends to. */
struct lb_addr lb_udp_own_of(const struct lb_udp_flow *f);
/* Returns when the open flow <f> began. A time before the boot wraps around. */
uint64_t lb_udp_begin_ns(const struct lb_udp_flow *f);
/* Returns the time of the last datagram of either peer. */
uint64_t lb_udp_last_ns(const struct lb_udp_flow *f);
/* Adds the flow's traffic since the last call to the counters. */
void lb_udp_account(struct lb_udp_entry *e);
/* Ends the open flow <e>: counts and logs it, frees what it holds, and lets its port rest. */
void lb_udp_end(struct lb_udp_entry *e, enum lb_reason reason, int error);
/* Takes the flow from its client, and lets its port rest. <e> still holds its rule and backend. */
void lb_udp_rest(struct lb_udp_entry *e);
/* Gives back what the resting entry <e> still holds, except its port. */
void lb_udp_release(struct lb_udp_entry *e);
/* Frees the resting entry <e> now. */
void lb_udp_end_rest(struct lb_udp_entry *e);

/* --- store.c ---------------------------------------------------------------------------------- */

void lb_udp_flows_init(struct lb_udp *u);
/* Whether the client's next datagram would come to <e> if it went through the sockets. */
bool lb_udp_is_reached(const struct lb_udp_entry *e);
/* Ends the flows whose backend is out, from the next event-loop iteration on. */
void lb_udp_sweep(struct lb_udp *u);

/* --- report.c --------------------------------------------------------------------------------- */

/* Returns how many datagrams the kernel has dropped at the socket <fd>. The number wraps. */
uint32_t lb_udp_overflows_of(int fd);
/* A client was refused. If the table or the ports are full, the log says so now and then. */
void lb_udp_warn_refused(struct lb_udp *u, const struct lb_rule *rule, enum lb_reason reason);
/* Ends an earlier daemon's flow whose rule is gone. <e> holds only its port. */
void lb_udp_end_orphan(struct lb_udp_entry *e);

#endif
