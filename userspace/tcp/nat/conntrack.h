/* SPDX-License-Identifier: MIT */
/*
 * Keeps the host's table of connections (host/conntrack.h) right for flows that only the program
 * of the path `nat` has. It deletes the entry of a client's connection when that is over, and
 * claims ports towards backends (CLAIMS in lb/nat_lease.h). Flows that the daemon has taken over
 * are the job of tcp/table/conntrack.h.
 *
 * The programs could do this with conntrack's kfuncs. But distributions build conntrack as a
 * module, and loading a program that calls into a module needs CAP_SYS_ADMIN.
 *
 * Only in the thread of the worker that keeps the flow table.
 */
#ifndef LB_TCP_NAT_CONNTRACK_H
#define LB_TCP_NAT_CONNTRACK_H

#include "host/conntrack.h"
#include "kernel/nat/nat.h"

/* The claims of one backend: consecutive values of its cursor, from <from> on. */
struct lb_nat_claims {
	uint32_t from;
	uint32_t cursor;    /* the cursor at the last refill */
	uint32_t ahead;     /* how many ports the last refill claimed in advance */
	uint64_t filled_ns; /* the time of the last refill */
};

/* All zero but for the first two members is a valid start. */
struct lb_nat_conntrack {
	struct lb_nat *nat;
	struct lb_graft_table *table;
	/* Ended connections whose entries are yet to be deleted. */
	struct lb_nat_notice closed[LB_CONNTRACK_BATCH];
	size_t closed_count;
	/* New connections whose entries the last flush may have deleted by mistake. */
	struct lb_tuple doubtful[LB_CONNTRACK_BATCH];
	size_t doubtful_count;
	uint64_t spare_ns; /* when the budget for claims beyond the need will be whole again */
	bool ended;        /* a connection has ended since the last poll */
	bool polls;        /* ends do not wake the daemon up */
	struct lb_nat_claims claims[LB_NAT_BACKENDS_MAX];
};

/* Does what the program asks for. Call lb_nat_conntrack_flush() after the last notice. */
void lb_nat_conntrack_notice(struct lb_nat_conntrack *c, const struct lb_nat_notice *n);
void lb_nat_conntrack_flush(struct lb_nat_conntrack *c);
/* To be called at regular times. Finds out whether conntrack is in use. */
void lb_nat_conntrack_check(struct lb_nat_conntrack *c);

/*
 * `ct count` and connlimit count a connection until its entry is gone, so an end wakes the daemon
 * up. While more follow, polls are cheaper. The caller calls this function after it has read the
 * ring for a wake-up or a poll. True: it has to poll in LB_NAT_POLL_MS, which the loop rounds up to
 * about 4 ms. The kernel itself counts an ended connection as long (nf_conncount.c, HZ=250).
 */
#define LB_NAT_POLL_MS 3u
bool lb_nat_conntrack_polls(struct lb_nat_conntrack *c);

#endif
