/* SPDX-License-Identifier: MIT */
/*
 * Hands the datagrams of open flows to the kernel's program, as lb/udp_offload.h describes. Without
 * a program these functions only say why.
 *
 *   offload.c            the gates, the ring, and which path a flow is on
 *   offload/conntrack.c  what conntrack knows about a flow
 *   offload/host.c       the routes
 */
#ifndef LB_UDP_OFFLOAD_OFFLOAD_H
#define LB_UDP_OFFLOAD_OFFLOAD_H

#include <lb/udp_offload.h>

#include "host/conntrack.h"
#include "host/host.h"
#include "udp/internal.h"

/* Most gates that wait to be opened. Another one has its turn with its next datagram. */
#define LB_UDP_OPENING_MAX 4096u

/* Each shard has one. Only that of the home owns <host>, and uses <changes>, <stale> and <ring>. */
struct lb_udp_offload {
	struct lb_udp *udp;
	struct lb_udp_program *program;
	struct lb_udp_shared *shared;
	struct lb_udp_host *host;
	struct lb_host_subscriber changes;
	bool was_unwatched;    /* the firewall may have changed while no daemon ran */
	struct lb_timer stale; /* runs while listeners hold what older rules have admitted */
	struct lb_watch ring;
	struct lb_timer tick; /* runs while the ring is polled or a gate waits */
	bool is_busy;         /* the ring has had records since the last tick */
	bool opens_at_once;   /* after the next flush, and not at the next tick */
	uint64_t ticks;
	uint32_t opening_count;
	struct lb_udp_opening {
		uint64_t state; /* has the generation of the entry */
		uint64_t since; /* <ticks> when the gate began to wait */
		uint32_t entry, leg;
		uint32_t epoch; /* in which its datagram passed the firewall */
	} opening[LB_UDP_OPENING_MAX];
	/* What conntrack has told about helpers, by a hash of the listener. */
	struct lb_udp_help {
		uint64_t asked_ms;
		uint32_t listener; /* the whole hash */
		bool found;
	} help[1024];
};

/* Sets u->offload if <u> has a program, first that of the home. It uses no loop. 0 or -errno. */
int lb_udp_offload_new(struct lb_udp *u);
/* Puts our program into service, and reads its ring. The home calls this when a pause ends. */
void lb_udp_offload_start(struct lb_udp *u);
/* Leaves u->loop. The program goes on. */
void lb_udp_offload_stop(struct lb_udp *u);
void lb_udp_offload_free(struct lb_udp *u);

/* The flow of <e> is about to become OPEN. Its first question is not sent yet. */
void lb_udp_offload_begin(struct lb_udp_entry *e);
/* The sockets forward <m> from <leg> of <e>. */
void lb_udp_offload_passed(struct lb_udp_entry *e, unsigned int leg,
			   const struct lb_udp_message *m);
/* Leaves both directions of <e> to the sockets, until a datagram has passed them. */
void lb_udp_offload_close_gates(struct lb_udp_entry *e);
/* This host has refused to send a question of <e>, so the program must not send the next ones. */
void lb_udp_offload_refused(struct lb_udp_entry *e);
/* Opens the gates behind what has left. */
void lb_udp_offload_after_sending(struct lb_udp *u);
/* Ends the flows whose last answer the kernel has forwarded, or tells their keepers. */
void lb_udp_offload_collect(struct lb_udp *u);
/* Brings e->carrier and e->why up to date. <moved>: there was traffic since the last call. */
void lb_udp_offload_note_path(struct lb_udp_entry *e, bool moved);
/* Takes the open flow <e> from the kernel at once, if its rule now forbids that path. */
void lb_udp_offload_follow_rule(struct lb_udp_entry *e);
/* Call this about once a second for each open flow. */
void lb_udp_offload_visit(struct lb_udp_entry *e);

static inline bool lb_udp_gate_is_open(const struct lb_udp_entry *e, unsigned int leg)
{
	return __atomic_load_n(&lb_udp_flow_of(e)->side[leg].gate, __ATOMIC_RELAXED) ==
	       e->udp->opts.table.meta->epoch;
}

/* --- the check of a new flow ------------------------------------------------------------------ */

/*
 * A masqueraded connection may have the addresses of a new flow. So just before its first question
 * leaves, the shard asks conntrack, sets the proof, and opens the gate for answers.
 */

/* A question of <e> is being queued. Returns whether it is to bring about the check. */
bool lb_udp_offload_queue_check(struct lb_udp_entry *e);
/* Checks <count> flows with LB_UDP_CHECK_QUEUED, LB_UDP_SEND_MAX at most. */
void lb_udp_offload_check(struct lb_udp_entry *const *entries, uint32_t count);

/* --- offload/conntrack.c ---------------------------------------------------------------------- */

/* Whether a firewall or NAT of this host may track flows. Usually no system call. */
bool lb_udp_conntrack_is_used(const struct lb_udp_offload *o);
/* Notes that an answer has not come as it left the backend. */
void lb_udp_conntrack_saw_nat(struct lb_udp_offload *o);
/* Whether NAT may have given the addresses of a new flow to a container or to another flow. */
bool lb_udp_conntrack_may_share(const struct lb_udp_offload *o);
/* Whether a helper reads the client's side of the new flow <f>. Usually no system call. */
bool lb_udp_conntrack_is_helped(struct lb_udp_offload *o, const struct lb_udp_flow *f);
/* Returns a set with bit i if NAT has given away the addresses of entries[i]. */
uint64_t lb_udp_conntrack_find_shared(struct lb_udp_entry *const *entries, uint32_t count);
/* Improves the proof of <e> after a question. Returns whether the gate of <leg> may open. */
bool lb_udp_conntrack_prove(struct lb_udp_entry *e, unsigned int leg);

#endif
