/* SPDX-License-Identifier: MIT */
/*
 * Keeps the set that this node announces (announced.h) in step with its table of UDP flows. The set
 * has the open flows on shared addresses that answers do not end, except those of
 * `udp.per_datagram`. A worker only sets a bit when such a flow begins or ends.
 *
 * Most flows of DNS with `answers: any` never get a second query. So each rule may announce
 * LB_OWN_FLOWS_YOUNG_RATE *young* flows a second, in which neither peer has sent more than two
 * datagrams. The others follow when the rate allows, or within a second of their third datagram.
 *
 * The cluster's thread.
 */
#ifndef LB_PASSING_OWN_FLOWS_H
#define LB_PASSING_OWN_FLOWS_H

#include "cluster/passing/announced.h"
#include "udp/table/table.h"

#define LB_OWN_FLOWS_YOUNG_RATE  2000u
#define LB_OWN_FLOWS_YOUNG_BURST 20000u

struct lb_own_flows;

/* All pointers are borrowed. */
struct lb_own_flows_opts {
	struct lb_udp_table table; /* with <changed> */
	struct lb_announced *announced;
	bool (*is_shared)(void *arg, const lb_mapped_ip address);
	void *arg;
};

/* Returns 0 or -ENOMEM. */
int lb_own_flows_new(struct lb_own_flows **ret, const struct lb_own_flows_opts *opts);
/* Leaves the set as it is. Does nothing for NULL inside. */
void lb_own_flows_free(struct lb_own_flows **o);
/* The shared addresses have changed. */
void lb_own_flows_look_again(struct lb_own_flows *o);
/*
 * Looks at a slice of the entries that have changed. Call it with each tick of conversations.h.
 * Returns false until it has seen all flows of the start. No rate applies to those, because the
 * previous daemon may have announced them.
 */
bool lb_own_flows_follow(struct lb_own_flows *o, uint64_t now_ms);

#endif
