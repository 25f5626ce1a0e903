/* SPDX-License-Identifier: MIT */
/* Writes the tables of bans (include/lb/ban.h) of a loaded object. One thread at a time. */
#ifndef LB_KERNEL_BAN_MAPS_H
#define LB_KERNEL_BAN_MAPS_H

#include <lb/ban.h>

#include "kernel/object.h"

struct lb_ban_maps {
	const struct lb_object *object; /* borrowed; NULL: the functions do nothing */
	struct lb_ban_counts counts;
};

/* Gives the rule at <index> its scope. Returns 0 or -errno. */
int lb_ban_maps_set_scope(const struct lb_ban_maps *m, uint32_t index, uint64_t scope);
/* Adds a ban that is not there yet. Returns 0 or -errno. */
int lb_ban_maps_add(struct lb_ban_maps *m, struct lb_ban_key key);
/* Removes a ban, if it is there. */
void lb_ban_maps_remove(struct lb_ban_maps *m, struct lb_ban_key key);

#endif
