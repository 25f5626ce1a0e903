/* SPDX-License-Identifier: MIT */
/*
 * Nodes tell each other which UDP flows they have. Each keeps the set of its own (announced.h), and
 * a filter with those of its peers (filter.h).
 *
 *	owner                                             peer
 *	  --- UPDATES: hashes that have come or gone ---->    in two ticks, against loss
 *	  --- SUMMARY: the digests of all groups -------->    each second
 *	  <-- DIGESTS of the pages of groups that differ -
 *	  --- PAGES that differ ------------------------->
 *	  <-- HELLO: send the summary now ----------------    until a summary has matched
 *
 * UPDATES only make it quick. The comparison repairs any difference, whatever has caused it. So
 * there are no sessions and no sequence numbers, and a daemon that goes on with the flows and the
 * filter of the previous one sends and loses nothing.
 *
 * One tick sends at most LB_CONVERSATIONS_TICK_MESSAGES messages, and 12 of them to one peer. What
 * does not fit waits as a set of pages, so its memory is bounded too.
 *
 * Deterministic: time and the network are arguments. One thread.
 */
#ifndef LB_PASSING_CONVERSATIONS_H
#define LB_PASSING_CONVERSATIONS_H

#include <stddef.h>

#include "cluster/passing/announced.h"

#define LB_CONVERSATIONS_TICK_MS       20u
#define LB_CONVERSATIONS_TICK_MESSAGES 96u
#define LB_CONVERSATIONS_MESSAGE_MAX   1300u

struct lb_conversations;

typedef void (*lb_conversations_say_fn)(void *arg, uint64_t id, const uint8_t *bytes, size_t len);

/* Only a tick calls <say>. Returns 0 or -ENOMEM. */
int lb_conversations_new(struct lb_conversations **ret, lb_conversations_say_fn say, void *arg);
/* Leaves the filter as it is. Does nothing for NULL inside. */
void lb_conversations_free(struct lb_conversations **c);

/* The set of this node, for the caller to change. It must be complete at the first tick. */
struct lb_announced *lb_conversations_own(struct lb_conversations *c);
/* Gives the peer number <slot> to the node <id>, or with 0 to none. Its previous flows go. */
void lb_conversations_set_peer(struct lb_conversations *c, uint32_t slot, uint64_t id);
/*
 * Keeps the peers' flows in these 2^<bits> <buckets> from now on. What an earlier daemon has left
 * there stays for the slots that have a peer. Once at most; until then the node only announces.
 */
void lb_conversations_set_filter(struct lb_conversations *c, struct lb_filter_bucket *buckets,
				 uint32_t bits);
/* Returns a bit for each peer whose flows the filter has not had completely yet. */
uint32_t lb_conversations_awaited(const struct lb_conversations *c);

/*
 * Handles a message of the node <id>. Returns 0, or without any effect -ENOENT for a node that is
 * no peer, -EPROTONOSUPPORT for a later format or kind, and -EBADMSG.
 */
int lb_conversations_receive(struct lb_conversations *c, uint64_t id, const uint8_t *bytes,
			     size_t len);
/* Sends what is due. Ticks must be at least LB_CONVERSATIONS_TICK_MS apart. */
void lb_conversations_tick(struct lb_conversations *c, uint64_t now_ms);

#endif
