/* SPDX-License-Identifier: MIT */
/*
 * The hashes by which `source_hash` and sticky tables recognise a server: one for each value of
 * `hash_by`. They are the same in all rules, on all nodes and in all versions, however lb.yaml
 * writes an address.
 */
#ifndef LB_BACKEND_IDENTITY_H
#define LB_BACKEND_IDENTITY_H

#include "backend/pool.h"

/* Sets the identities of a new backend. */
void lb_identity_init(struct lb_backend *b, const struct lb_rule_config *rule);
/* Follows a reload, which may rename <b> or change `hash_by`. Under the pool's lock. */
void lb_identity_follow(struct lb_backend *b, const struct lb_rule_config *rule);

/* Any thread. */
static inline uint64_t lb_identity_by(const struct lb_backend *b, enum lb_hash_by by)
{
	if (by == LB_HASH_BY_NAME)
		return __atomic_load_n(&b->name_identity, __ATOMIC_RELAXED);
	return by == LB_HASH_BY_HOST ? b->host_identity : b->identity;
}

/* The identity that `source_hash` uses. Any thread. */
static inline uint64_t lb_identity_hashed(const struct lb_backend *b)
{
	return lb_identity_by(b, __atomic_load_n(&b->hash_by, __ATOMIC_RELAXED));
}

/*
 * Makes a map from all identities of the backends in <pool> to those by <to>, which the caller
 * frees with free(). NULL: out of memory.
 */
struct lb_identity_map *lb_identity_map_new(struct lb_pool *pool, enum lb_hash_by to);
/* Returns <identity> itself if no backend has it. */
uint64_t lb_identity_translate(const struct lb_identity_map *map, uint64_t identity);

#endif
