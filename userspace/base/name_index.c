/* SPDX-License-Identifier: MIT */
/* See name_index.h. At least half of the slots stay free, so each search ends soon. */
#include "base/name_index.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"

struct lb_name_slot {
	const void *scope;
	const char *name; /* NULL: the slot is free */
	const void *item;
};

int lb_name_index_init(struct lb_name_index *index, size_t most)
{
	size_t count = 2;

	while (count / 2 < most)
		count *= 2;
	index->mask = count - 1;
	index->slots = calloc(count, sizeof(*index->slots));
	return index->slots ? 0 : -ENOMEM;
}

void lb_name_index_fini(struct lb_name_index *index)
{
	free(index->slots);
	*index = (struct lb_name_index){0};
}

/* Returns the slot that has the name, or else the free one where it belongs. */
static struct lb_name_slot *name_index_slot_of(const struct lb_name_index *index, const void *scope,
					       const char *name)
{
	for (size_t i = lb_hash_mix(lb_hash_name(name) ^ (uintptr_t)scope);; i++) {
		struct lb_name_slot *slot = &index->slots[i & index->mask];

		if (!slot->name || (slot->scope == scope && !strcmp(slot->name, name)))
			return slot;
	}
}

const void *lb_name_index_add(struct lb_name_index *index, const void *scope, const char *name,
			      const void *item)
{
	struct lb_name_slot *slot = name_index_slot_of(index, scope, name);

	if (!slot->name)
		*slot = (struct lb_name_slot){scope, name, item};
	return slot->item;
}

const void *lb_name_index_find(const struct lb_name_index *index, const void *scope,
			       const char *name)
{
	return name_index_slot_of(index, scope, name)->item;
}
