/* SPDX-License-Identifier: MIT */
/* What sticky.c and sticky_update.c have in common. The caller of each function holds the lock. */
#ifndef LB_BALANCE_STICKY_INTERNAL_H
#define LB_BALANCE_STICKY_INTERNAL_H

#include "backend/balance/sticky.h"
#include "base/cleanup.h"

/* Clients or chains that a long job handles before it releases the lock. */
#define STICKY_STEP 256u

/* Which clients the heir has yet to hear of. */
struct sticky_outbox {
	struct sticky_key {
		lb_mapped_ip key;
	} * queue; /* base/array.h */
	size_t queued;
	/* A walk over the chains finds the other clients. */
	size_t chain;
	uint64_t walked_ms;
	uint8_t hurried_walks; /* how many of them still run at full speed */
	uint32_t round;        /* it rises when the heir needs all clients again */
};

struct lb_sticky {
	pthread_mutex_t lock;
	struct lb_sticky_config config;
	enum lb_hash_by naming; /* never changes */
	bool one_client;        /* atomic */
	bool in_cluster;        /* never changes: each client is a struct sticky_in_cluster */
	struct lb_hash_table listed;
	struct lb_list busy; /* clients with flows */
	struct lb_list idle; /* the others, the oldest one first */
	struct lb_sticky_counts counts;
	struct lb_list mirrors;
	struct sticky_outbox outbox;
};

/* A client, and the latest update of it (sticky_update.h). */
struct sticky_in_cluster {
	struct lb_sticky_client client;
	uint64_t backend;
	uint64_t version; /* 0: there is no update yet */
	uint64_t used_ms; /* the last use of which the heir has heard */
	uint32_t round;   /* of the outbox, when it has heard that */
	uint8_t hops;
	bool moved;
	bool untold; /* the heir has yet to hear it */
	bool queued;
};

static inline struct lb_sticky_client *sticky_client_of(const struct lb_list *node)
{
	return lb_container_of(node, struct lb_sticky_client, node);
}

static inline struct lb_sticky_client *sticky_client_at(struct lb_hash_item *item)
{
	return lb_container_of(item, struct lb_sticky_client, item);
}

static inline struct lb_sticky_client *sticky_find(const struct lb_sticky *t,
						   const lb_mapped_ip key)
{
	struct lb_hash_item *item = lb_hash_table_find(&t->listed, key);

	return item ? sticky_client_at(item) : NULL;
}

static inline uint32_t sticky_bits_of(const struct lb_sticky *t, const lb_mapped_ip addr)
{
	return lb_sticky_bits_of(addr, t->config.ipv4_prefix, t->config.ipv6_prefix);
}

/* Returns <to_ms> - <from_ms>. A time from another node may be before this host's boot. */
static inline int64_t sticky_since(uint64_t from_ms, uint64_t to_ms)
{
	return (int64_t)(to_ms - from_ms);
}

static inline bool sticky_has_expired(const struct lb_sticky *t, const struct lb_sticky_client *c,
				      uint64_t now_ms)
{
	return !c->flows && sticky_since(c->idle_ms, now_ms) >= (int64_t)t->config.ttl_ms;
}

/* --- sticky.c --------------------------------------------------------------------------------- */

/* Returns a client that is in no list yet, or NULL without memory. <key> must be new. */
struct lb_sticky_client *lb_sticky_add(struct lb_sticky *t, const lb_mapped_ip key);
/* Takes <c> out of the hash table, and frees it unless it has flows. */
void lb_sticky_remove(struct lb_sticky *t, struct lb_sticky_client *c);
/* A full table gives up the client that has been idle for longest. False: all have flows. */
bool lb_sticky_make_room(struct lb_sticky *t);
/* Gives the client a proven backend, or with 0 none. */
void lb_sticky_set_backend(struct lb_sticky *t, struct lb_sticky_client *c, uint64_t identity);

/* --- sticky_update.c; these do nothing for a table that is in no cluster ---------------------- */

/* The client's backend may have changed. */
void lb_sticky_note_backend(struct lb_sticky_client *c);
/* The client has its backend from an old flow or table. Any decision of a node wins over that. */
void lb_sticky_note_adoption(struct lb_sticky_client *c);
void lb_sticky_note_use(struct lb_sticky_client *c, uint64_t now_ms);
/* An operator has taken the client's backend. */
void lb_sticky_note_clearing(struct lb_sticky_client *c, uint64_t real_ms);
/* Whether the client has to stay in the table without a backend, because of that. */
bool lb_sticky_stays_cleared(const struct lb_sticky_client *c);

#endif
