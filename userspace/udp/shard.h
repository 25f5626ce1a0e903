/* SPDX-License-Identifier: MIT */
/*
 * How several workers share the flows. Each has a struct lb_udp, its *shard*, and the last worker's
 * is the *home*. The sockets and the table are the same for all, so nothing that the next daemon
 * gets depends on their number.
 *
 * Invariants
 *  S1  An entry has one *keeper*, from being taken until it is FREE. Only that shard forwards its
 *      datagrams, times it, ends it and logs it.
 *  S2  A socket has one *reader* at a time. It posts datagrams for other shards to their inboxes
 *      (inbox.h), which keep their order. The shards take turns at a listener (turn.h).
 *  S3  While datagrams of a client are under way, a *lane* leads all of them to one shard
 *      (lane.h). Only that shard may begin a flow for the client.
 *  S4  Listeners, their rules, <paused> and <stop_ns> change only during a *barrier*: the other
 *      workers wait between two event-loop iterations, no datagram is under way, and the home reads
 *      all listeners. Its thread may then act for any shard.
 *  S5  The home keeps all flows with a flow socket, a port of a wide range, the client's address
 *      or `udp.per_datagram`. An entry moves only to the home, and in a barrier.
 */
#ifndef LB_UDP_SHARD_H
#define LB_UDP_SHARD_H

#include "udp/internal.h"

/* Lets <s> be each shard of the daemon that <u> belongs to. The home comes last. */
#define lb_udp_for_each_shard(s, u) \
	for (struct lb_udp *const *at_ = (u)->common->shards, *s = *at_; s; s = *++at_)

/*
 * Sends what <u> has queued, and wakes the shards that have messages from it. A retry may end any
 * flow of <u>, so the caller must not be working on one.
 */
void lb_udp_flush(struct lb_udp *u);
/* Does that at the end of the iteration, so that few calls send the datagrams of all sockets. */
void lb_udp_flush_soon(struct lb_udp *u);

/* --- during a barrier ------------------------------------------------------------------------- */

/* Forwards all datagrams that have been read. */
void lb_udp_settle(struct lb_udp *home);
/* Makes the home the keeper of <e>, which is open or rests. */
void lb_udp_move_home(struct lb_udp_entry *e);
/* Calls <fn> for the open flows of all shards, oldest first. It may move its flow home. */
void lb_udp_visit_by_age(struct lb_udp *home, void (*fn)(struct lb_udp_entry *e, void *arg),
			 void *arg);

#endif
