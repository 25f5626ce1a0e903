/* SPDX-License-Identifier: MIT */
/*
 * A *lane* exists while datagrams of one client have been read and not sent yet. It leads all of
 * them to the same shard. So the client gets one flow, and no datagram overtakes another, not even
 * between two flows. Without a lane, the keeper of the client's flow gets its next datagram.
 *
 * A shard may pass a lane on. Later datagrams then still come to it first, and follow the earlier
 * ones. The lane *ends* at the shard that has not passed it on.
 *
 * With only one shard there are no lanes: each is NULL, and ends at that shard.
 */
#ifndef LB_UDP_LANE_H
#define LB_UDP_LANE_H

#include "udp/internal.h"

/* Sets common->lanes. Returns 0 or -ENOMEM. */
int lb_udp_lanes_new(struct lb_udp_common *common);
void lb_udp_lanes_free(struct lb_udp_common *common);

/* Where a datagram goes. */
struct lb_udp_way {
	struct lb_udp_lane *lane;
	struct lb_udp *to; /* NULL: there is no memory */
	bool is_new;       /* the client has neither a lane nor a flow */
};

/* Adds a datagram with <key> to its lane. That of a new client leads to <wish>. */
struct lb_udp_way lb_udp_lane_enter(struct lb_udp *u, const struct lb_udp_key *key,
				    struct lb_udp *wish);
/* <u> has handled a datagram of <lane>, which ends there. It leaves the lane at the next flush. */
void lb_udp_lane_done(struct lb_udp *u, struct lb_udp_lane *lane);
/* A datagram of <lane> is lost. */
void lb_udp_lane_release(struct lb_udp *u, struct lb_udp_lane *lane);
/*
 * Leads the client of <e> to its keeper until the next flush, even if the flow ends. False: the
 * client's next flow already belongs to another shard.
 */
bool lb_udp_lane_hold(const struct lb_udp_entry *e);
/* The same for a client with <key>, which may have no flow. False: its lane ends elsewhere. */
bool lb_udp_lane_hold_key(struct lb_udp *u, const struct lb_udp_key *key);
/* Call this when <u> has sent all that it had queued. */
void lb_udp_lanes_release(struct lb_udp *u);

/* Returns the shard to which <u> has passed <lane> on; NULL: there is none. */
struct lb_udp *lb_udp_lane_next(const struct lb_udp_lane *lane, const struct lb_udp *u);
/* Whether <lane> may be passed on to <to>, because it does not lead through that shard yet. */
bool lb_udp_lane_may_pass(const struct lb_udp_lane *lane, const struct lb_udp *to);
/* <from> must just have flushed. */
void lb_udp_lane_pass(struct lb_udp_lane *lane, const struct lb_udp *from, const struct lb_udp *to);

/* Whether datagrams of the client of <e> may be under way. */
bool lb_udp_lane_is_used(const struct lb_udp_entry *e);
/* Whether any client has a lane. */
bool lb_udp_lanes_are_used(const struct lb_udp *u);

#endif
