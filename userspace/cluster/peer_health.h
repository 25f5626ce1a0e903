/* SPDX-License-Identifier: MIT */
/*
 * Shared health checks (health_check.share): nodes tell each other the results of their checks, so
 * that not every node has to check every backend. A result of another node never decides the state
 * of a backend here. While it agrees with what this node has found itself, this node skips its
 * check. When it disagrees, this node checks at once.
 *
 * A subject is a backend together with the way it is checked. A hash of subject and node chooses
 * LB_PEER_HEALTH_CHECKERS of the present nodes as its checkers. They check the backend in any case,
 * and send each result to all other nodes. Another node skips a check that is due if
 *  - a checker has sent a result that is not older than the subject's time
 *    (lb_peer_health_watch()),
 *  - and the latest result of each checker within that time agrees with this node's own view.
 * So a lying node, or one behind a partition, changes no other node's view. If all checkers are
 * wrong, the other nodes notice when connections fail or fall silent.
 *
 * When a checker's failures get another cause, the other nodes check once, so that their views show
 * the present cause too.
 *
 * In a cluster of more than LB_PEER_HEALTH_NODES nodes no results are sent, and every node does all
 * checks.
 *
 * Any thread may call these functions unless a comment says otherwise. Deterministic: time and the
 * network are arguments.
 */
#ifndef LB_CLUSTER_PEER_HEALTH_H
#define LB_CLUSTER_PEER_HEALTH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "cluster/wire.h"

#define LB_PEER_HEALTH_CHECKERS 2u
#define LB_PEER_HEALTH_NODES    64u
/*
 * Size of one result in a message: subject 8 | result 1 | age 2, in units of 10 ms. The lowest bit
 * of the result means good. The others are a digest of the cause, or 0 from earlier versions.
 */
#define LB_PEER_HEALTH_BYTES 11u

struct lb_peer_health;

/*
 * <self> is this node's id, <section_max> the number of bytes that fit in a message. Returns 0,
 * -EINVAL or -ENOMEM.
 */
int lb_peer_health_new(struct lb_peer_health **ret, uint64_t self, size_t section_max);
/* No thread may use *o any more. Does nothing if *o is NULL. */
void lb_peer_health_free(struct lb_peer_health **o);

/*
 * Sets the function that is called, in the thread that receives, once for each message with new
 * results.
 */
void lb_peer_health_listen(struct lb_peer_health *o, void (*heard)(void *arg), void *arg);

/* --- this node's checks ----------------------------------------------------------------------- */

/*
 * Starts to keep results about <subject>, each for <fresh_ms>. Each user of a subject calls it
 * once. Returns 0 or -ENOMEM.
 */
int lb_peer_health_watch(struct lb_peer_health *o, uint64_t subject, uint64_t fresh_ms);
/* Changes <fresh_ms> of a subject. Does nothing for an unknown one. */
void lb_peer_health_keep(struct lb_peer_health *o, uint64_t subject, uint64_t fresh_ms);
/*
 * Undoes one lb_peer_health_watch(). The last call removes the subject. Does nothing for an unknown
 * one.
 */
void lb_peer_health_unwatch(struct lb_peer_health *o, uint64_t subject);
/* Records the result of a check by this node: why it has failed, or NULL if it has passed. */
void lb_peer_health_note(struct lb_peer_health *o, uint64_t subject, const char *cause,
			 uint64_t now_ms);

struct lb_peer_result {
	uint64_t until_ms;           /* when the latest result becomes too old */
	char node[LB_WIRE_NAME_MAX]; /* name of the node that sent the latest result */
};
/*
 * Returns whether this node need not check <subject>, because recent results of other nodes agree
 * that it is <up>. Fills in *ret then.
 */
bool lb_peer_health_vouch(struct lb_peer_health *o, uint64_t subject, bool up, uint64_t now_ms,
			  struct lb_peer_result *ret);

/* --- the cluster's thread --------------------------------------------------------------------- */

/* Node <id> is present. May be called again for a known node. Returns 0 or -ENOMEM. */
int lb_peer_health_join(struct lb_peer_health *o, uint64_t id, const char *name);
/* Node <id> is no longer present. */
void lb_peer_health_withdraw(struct lb_peer_health *o, uint64_t id);
/*
 * Handles a message from node <id>. It is dropped if the node has not joined or the length is
 * wrong.
 */
void lb_peer_health_receive(struct lb_peer_health *o, uint64_t id, const uint8_t *bytes, size_t len,
			    uint64_t now_ms);
/*
 * To be called regularly. Sends one message with the new results to each node that is present.
 * Results that do not fit are sent by the next call.
 */
void lb_peer_health_tick(struct lb_peer_health *o, uint64_t now_ms,
			 void (*say)(void *arg, uint64_t id, const uint8_t *bytes, size_t len),
			 void *arg);

#endif
