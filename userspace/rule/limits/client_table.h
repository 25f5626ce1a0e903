/* SPDX-License-Identifier: MIT */
/* Clients (client_key.h) as the keys of a hash table. */
#ifndef LB_LIMITS_CLIENT_TABLE_H
#define LB_LIMITS_CLIENT_TABLE_H

#include "base/hash_table.h"
#include "rule/limits/client_key.h"

/* Returns the item of the client with the address <addr>, or NULL if there is none. */
static inline struct lb_hash_item *lb_client_table_find(const struct lb_hash_table *t,
							const struct lb_addr *addr)
{
	uint8_t key[16];

	lb_client_key(addr, LB_CLIENT_IPV6_PREFIX, key);
	return lb_hash_table_find(t, key);
}

/* <addr> must have no item yet. */
static inline void lb_client_table_add(struct lb_hash_table *t, struct lb_hash_item *item,
				       const struct lb_addr *addr)
{
	lb_client_key(addr, LB_CLIENT_IPV6_PREFIX, item->key);
	lb_hash_table_add(t, item);
}

#endif
