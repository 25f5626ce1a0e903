/* SPDX-License-Identifier: MIT */
/*
 * See identity.h. An address is hashed in its usual notation. A host name with a single address is
 * hashed by its name in lower case: its address may change, or differ between nodes.
 */
#include "backend/identity.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "backend/label.h"
#include "base/hash.h"
#include "base/server_addr.h"

/* A host name of 253 characters and a port fit. */
#define NAME_BYTES 260

static uint64_t identity_of_text(const char *text)
{
	return lb_hash(text, strlen(text));
}

void lb_identity_init(struct lb_backend *b, const struct lb_rule_config *rule)
{
	const char *written = b->config->addr;
	char text[NAME_BYTES + 1] = "";
	struct lb_addr numeric;

	if (b->has_siblings || !lb_server_addr_parse(written, &numeric)) {
		b->identity = identity_of_text(lb_addr_format(&b->addr, text));
		b->host_identity = identity_of_text(lb_addr_format_host(&b->addr, text));
	} else {
		for (size_t i = 0; i < NAME_BYTES && written[i]; i++)
			text[i] = (char)tolower((unsigned char)written[i]);
		b->identity = identity_of_text(text);
		b->host_identity = lb_hash(text, strcspn(text, ":"));
	}
	if (!lb_addr_port(&b->addr))
		b->identity = b->host_identity;
	lb_identity_follow(b, rule);
}

void lb_identity_follow(struct lb_backend *b, const struct lb_rule_config *rule)
{
	const char *name = b->has_siblings ? NULL : lb_backend_name(b);

	__atomic_store_n(&b->name_identity, name ? identity_of_text(name) : b->host_identity,
			 __ATOMIC_RELAXED);
	__atomic_store_n(&b->hash_by, rule->hash_by, __ATOMIC_RELAXED);
}

struct lb_identity_map {
	size_t count;
	struct identity_pair {
		uint64_t from, to;
	} pairs[]; /* sorted by <from>, then by <to> */
};

static int identity_compare(const void *one, const void *other)
{
	const struct identity_pair *a = one, *b = other;

	return (a->from > b->from) - (a->from < b->from);
}

static int identity_compare_both(const void *one, const void *other)
{
	const struct identity_pair *a = one, *b = other;

	return identity_compare(a, b) ?: (a->to > b->to) - (a->to < b->to);
}

struct lb_identity_map *lb_identity_map_new(struct lb_pool *pool, enum lb_hash_by to)
{
	struct lb_identity_map *map;

	pthread_mutex_lock(&pool->lock);
	map = calloc(1, sizeof(*map) + sizeof(*map->pairs) * pool->count * (LB_HASH_BY_NAME + 1));
	for (uint32_t i = 0; map && i < pool->count; i++)
		for (enum lb_hash_by by = LB_HASH_BY_ADDR; by <= LB_HASH_BY_NAME; by++)
			map->pairs[map->count++] =
				(struct identity_pair){lb_identity_by(pool->backends[i], by),
						       lb_identity_by(pool->backends[i], to)};
	pthread_mutex_unlock(&pool->lock);
	if (map)
		qsort(map->pairs, map->count, sizeof(*map->pairs), identity_compare_both);
	return map;
}

uint64_t lb_identity_translate(const struct lb_identity_map *map, uint64_t identity)
{
	const struct identity_pair key = {identity, identity}, *found;

	/* It may be right as it is, and yet be the host of another backend. */
	found = bsearch(&key, map->pairs, map->count, sizeof(key), identity_compare_both);
	if (!found)
		found = bsearch(&key, map->pairs, map->count, sizeof(key), identity_compare);
	return found ? found->to : identity;
}
