/* SPDX-License-Identifier: MIT */
/*
 * Finds items by their name without a search through all of them. The index has a fixed capacity,
 * and borrows its names. It is meant for the names in a configuration: its hash is no secret.
 */
#ifndef LB_BASE_NAME_INDEX_H
#define LB_BASE_NAME_INDEX_H

#include <stddef.h>

struct lb_name_index {
	struct lb_name_slot *slots;
	size_t mask; /* the number of slots is a power of two, and this is one less */
};

/* Makes an index for up to <most> items. Returns 0 or -ENOMEM. */
int lb_name_index_init(struct lb_name_index *index, size_t most);
/* An index that is all zero is fine. */
void lb_name_index_fini(struct lb_name_index *index);

/*
 * Adds <item>, unless another one has this name in <scope>. Returns the item that has the name
 * afterwards. <scope> is any pointer that keeps equal names apart, or NULL.
 */
const void *lb_name_index_add(struct lb_name_index *index, const void *scope, const char *name,
			      const void *item);
/* Returns the item with <name> in <scope>; NULL: there is none. */
const void *lb_name_index_find(const struct lb_name_index *index, const void *scope,
			       const char *name);

#endif
