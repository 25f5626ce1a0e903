/* SPDX-License-Identifier: MIT */
/*
 * Decides which shard reads a listener, and which one gets a new client.
 *
 * A message costs a wakeup. So a flow that ends with its answers stays with the shard that has read
 * its first datagram, and the shards take turns at the listener. Other flows may last for long and
 * carry much, so they are dealt out one by one.
 *
 * Under a limit the earlier client must win. There the reader keeps all new clients, and its turn
 * ends only when it has admitted them.
 *
 * While any listener needs the home, the home keeps the flows of all rules. It could not evict
 * those of other shards, so their idle flows would leave that listener's clients no room.
 */
#ifndef LB_UDP_TURN_H
#define LB_UDP_TURN_H

#include "udp/lane.h"

/* Sets l->needs_home and l->has_limits by the listener's rule, in a barrier. */
void lb_udp_turn_judge(struct lb_udp_listener *l);
/* <l> is being closed, in a barrier. */
void lb_udp_turn_forget(struct lb_udp_listener *l);
/* Returns the way of a datagram with <key>, which <u> has read for the rule of <l>. */
struct lb_udp_way lb_udp_turn_way(struct lb_udp *u, struct lb_udp_listener *l,
				  const struct lb_udp_key *key);
/* The reader of <l> has read a datagram that goes <way>. */
void lb_udp_turn_note(struct lb_udp_listener *l, const struct lb_udp_way *way);
/*
 * Lets another shard read <l> if that is due. <batch>: the messages that were just read. Only from
 * the event of <l>, after which the caller is not its reader any more.
 */
void lb_udp_turn_pass(struct lb_udp_listener *l, uint32_t batch);
/* Makes the home the reader of all listeners, in a barrier. */
void lb_udp_turns_recall(struct lb_udp *home);

#endif
