/* SPDX-License-Identifier: MIT */
/*
 * A hash table that grows, for keys of 16 bytes that strangers choose, such as addresses. The
 * caller allocates the items, which contain a struct lb_hash_item, and holds a lock.
 */
#ifndef LB_BASE_HASH_TABLE_H
#define LB_BASE_HASH_TABLE_H

#include <stddef.h>
#include <stdint.h>

struct lb_hash_item {
	struct lb_hash_item *next; /* in its chain */
	union {
		uint8_t key[16];
		uint32_t key32[4];
	};
};

struct lb_hash_table {
	uint64_t seed; /* secret, so that no client can make the chains of others long */
	struct lb_hash_item **chains;
	/* A power of two. It never falls, and when it doubles, items only move to later chains. */
	size_t chains_count;
	size_t count;
};

/* Returns 0 or -errno. lb_hash_table_fini() may follow either. */
int lb_hash_table_init(struct lb_hash_table *t);
/* Calls <free_one> (may be NULL) for every item that is left. */
void lb_hash_table_fini(struct lb_hash_table *t, void (*free_one)(struct lb_hash_item *item));

/* Returns the item with <key>, or NULL. */
struct lb_hash_item *lb_hash_table_find(const struct lb_hash_table *t, const void *key);
/* item->key must be new. Cannot fail: without memory to grow, the chains get longer. */
void lb_hash_table_add(struct lb_hash_table *t, struct lb_hash_item *item);
void lb_hash_table_remove(struct lb_hash_table *t, struct lb_hash_item *item);
/* <fn> may remove and free the item that it gets. */
void lb_hash_table_each(const struct lb_hash_table *t,
			void (*fn)(struct lb_hash_item *item, void *arg), void *arg);

#endif
