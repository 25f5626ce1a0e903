/* SPDX-License-Identifier: MIT */
/*
 * The UDP side of passing: connects conversations.h with the cluster's channel, a timer, this
 * node's table of flows and the program's filter. The cluster's thread, or any while none runs.
 */
#ifndef LB_PASSING_UDP_H
#define LB_PASSING_UDP_H

#include <lb/passing_filter.h>

#include "cluster/gossip.h"
#include "udp/table/table.h"

/* So long after the last tick, the program takes the flows that need a daemon for ended. */
#define LB_PASSING_UDP_SERVED_MS 15000u

struct lb_passing_udp;

/* What exists from the first UDP rule on. All of it is borrowed. */
struct lb_passing_udp_tables {
	struct lb_udp_table flows; /* with <changed> */
	struct lb_filter_meta *meta;
	struct lb_filter_bucket *buckets;
};

/* Returns 0 or -ENOMEM. */
int lb_passing_udp_new(struct lb_passing_udp **ret,
		       bool (*is_shared)(void *arg, const lb_mapped_ip address), void *arg);
/* Before <loop> runs. */
void lb_passing_udp_meet(struct lb_passing_udp *u, struct lb_gossip *gossip, struct lb_loop *loop);
/* The loop must not run any more, and may be gone. Does nothing for NULL inside. */
void lb_passing_udp_free(struct lb_passing_udp **u);
/* Uses <t> from the next tick on. Once at most. Returns 0 or -ENOMEM. */
int lb_passing_udp_use(struct lb_passing_udp *u, const struct lb_passing_udp_tables *t);

/* Sets the node in each slot; 0: none. The ticks begin with the first call. */
void lb_passing_udp_set_peers(struct lb_passing_udp *u, const uint64_t ids[LB_FILTER_PEERS]);
/* The answers of is_shared() have changed. */
void lb_passing_udp_readdress(struct lb_passing_udp *u);
/* Announces <key> like a flow, until lb_passing_udp_hold_none(). */
void lb_passing_udp_hold(struct lb_passing_udp *u, const struct lb_passing_key *key);
void lb_passing_udp_hold_none(struct lb_passing_udp *u);
/* Returns a bit for each peer whose flows this daemon has not had completely yet. */
uint32_t lb_passing_udp_awaited(const struct lb_passing_udp *u);

#endif
