/* SPDX-License-Identifier: MIT */
/* Writes the tables of bans (include/lb/ban.h) of a loaded object. One thread at a time. */
#ifndef LB_KERNEL_BAN_MAPS_H
#define LB_KERNEL_BAN_MAPS_H

#include "config/prefix.h"
#include "kernel/object.h"

#include <lb/ban.h>

struct lb_ban_maps {
	const struct lb_object *object; /* borrowed; NULL: the functions do nothing */
	struct lb_ban_counts counts;
};

/* Says that the rule at <index> has the name <rule>. Returns 0 or -errno. */
int lb_ban_maps_name_rule(const struct lb_ban_maps *m, uint32_t index, const char *rule);
/* Adds a ban that is not there yet. <rule> is NULL for all rules. Returns 0 or -errno. */
int lb_ban_maps_add(struct lb_ban_maps *m, const struct lb_prefix *prefix, const char *rule);
/* Removes a ban, if it is there. */
void lb_ban_maps_remove(struct lb_ban_maps *m, const struct lb_prefix *prefix, const char *rule);

#endif
