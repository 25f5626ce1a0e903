/* SPDX-License-Identifier: MIT */
/*
 * How the sticky tables of several nodes come to agree. A node tells its heir an *update* of a
 * client: its backend, and when it was last used. The heir passes on only what has changed its own
 * table. So an update goes once around a ring of heirs.
 *
 * Each choice of a backend gets a version, and the highest one wins. A version is the real time,
 * but always above the one that it replaces. So clocks decide only between choices that knew
 * nothing of each other. A client that an operator has cleared stays in the table without a
 * backend until it expires, so that an older update cannot bring its backend back.
 *
 * This file knows no clock or network. Any thread may call its functions.
 */
#ifndef LB_BALANCE_STICKY_UPDATE_H
#define LB_BALANCE_STICKY_UPDATE_H

#include "backend/balance/sticky.h"

/* No update travels further, even if full tables keep forgetting it. */
#define LB_STICKY_HOPS_MAX 32u

struct lb_sticky_update {
	lb_mapped_ip key;
	uint64_t backend; /* 0: an operator has cleared the client */
	uint64_t version;
	uint64_t idle_ms; /* for how long it has had no flow */
	uint8_t bits;     /* of <key> */
	uint8_t hops;     /* how many nodes have passed it on */
	bool moved;       /* the choice was made in knowledge of another one */
};

struct lb_sticky_time {
	uint64_t ms;      /* that of the functions in sticky.h */
	uint64_t real_ms; /* since 1970 */
};

/* Makes a new table keep what the functions below need. That takes 32 bytes for each client. */
void lb_sticky_join_cluster(struct lb_sticky *t);

/*
 * Calls tell() for clients with an update, under the table's lock. It returns false if it cannot
 * take the update now, which ends the call. Call this several times a second.
 */
void lb_sticky_tell(struct lb_sticky *t, struct lb_sticky_time now,
		    bool (*tell)(void *arg, const struct lb_sticky_update *n), void *arg);
/* The heir knows nothing: every client needs an update again. */
void lb_sticky_tell_again(struct lb_sticky *t);

/* Whether the client of <n> has a backend here, and <n> names another one. */
bool lb_sticky_contradicts(struct lb_sticky *t, const struct lb_sticky_update *n);
/*
 * Applies an update of another node. A client keeps its backend if this node has a later choice, if
 * the other backend is <unusable> here, or if it has open flows of which the other node did not
 * know.
 */
void lb_sticky_learn(struct lb_sticky *t, const struct lb_sticky_update *n, bool unusable,
		     struct lb_sticky_time now);

/* Like lb_sticky_clear(), but the other nodes of a cluster clear these clients too. */
size_t lb_sticky_clear_everywhere(struct lb_sticky *t, const struct lb_sticky_filter *which,
				  struct lb_sticky_time now);

#endif
