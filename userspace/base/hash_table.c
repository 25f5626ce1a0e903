/* SPDX-License-Identifier: MIT */
/* See hash_table.h. */
#include "base/hash_table.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/hash.h"

#define CHAINS_FEW 64u

static struct lb_hash_item **hash_table_chain_of(const struct lb_hash_table *t, const void *key)
{
	uint64_t half[2];

	memcpy(half, key, sizeof(half));
	return &t->chains[lb_hash_mix(lb_hash_mix(half[0] ^ t->seed) ^ half[1]) &
			  (t->chains_count - 1)];
}

/* Returns the pointer to the item with <key>, or the NULL at the end of its chain. */
static struct lb_hash_item **hash_table_seek(const struct lb_hash_table *t, const void *key)
{
	struct lb_hash_item **at = hash_table_chain_of(t, key);

	while (*at && memcmp((*at)->key, key, sizeof((*at)->key)) != 0)
		at = &(*at)->next;
	return at;
}

static void hash_table_link(struct lb_hash_item *item, void *table)
{
	struct lb_hash_item **chain = hash_table_chain_of(table, item->key);

	item->next = *chain;
	*chain = item;
}

static int hash_table_resize(struct lb_hash_table *t, size_t chains_count)
{
	struct lb_hash_item **chains = calloc(chains_count, sizeof(*chains));
	const struct lb_hash_table old = *t;

	if (!chains)
		return -ENOMEM;
	t->chains = chains;
	t->chains_count = chains_count;
	lb_hash_table_each(&old, hash_table_link, t);
	free(old.chains);
	return 0;
}

int lb_hash_table_init(struct lb_hash_table *t)
{
	*t = (struct lb_hash_table){};
	if (getrandom(&t->seed, sizeof(t->seed), 0) != sizeof(t->seed))
		return -errno;
	return hash_table_resize(t, CHAINS_FEW);
}

void lb_hash_table_fini(struct lb_hash_table *t, void (*free_one)(struct lb_hash_item *item))
{
	for (size_t i = 0; free_one && i < t->chains_count; i++)
		for (struct lb_hash_item *item = t->chains[i], *next; item; item = next) {
			next = item->next;
			free_one(item);
		}
	free(t->chains);
	*t = (struct lb_hash_table){};
}

struct lb_hash_item *lb_hash_table_find(const struct lb_hash_table *t, const void *key)
{
	return *hash_table_seek(t, key);
}

void lb_hash_table_add(struct lb_hash_table *t, struct lb_hash_item *item)
{
	if (t->count >= t->chains_count)
		(void)hash_table_resize(t, t->chains_count * 2);
	hash_table_link(item, t);
	t->count++;
}

void lb_hash_table_remove(struct lb_hash_table *t, struct lb_hash_item *item)
{
	*hash_table_seek(t, item->key) = item->next;
	t->count--;
}

void lb_hash_table_each(const struct lb_hash_table *t,
			void (*fn)(struct lb_hash_item *item, void *arg), void *arg)
{
	for (size_t i = 0; i < t->chains_count; i++)
		for (struct lb_hash_item *item = t->chains[i], *next; item; item = next) {
			next = item->next;
			fn(item, arg);
		}
}
