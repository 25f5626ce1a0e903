/* SPDX-License-Identifier: MIT */
/* See ban_maps.h. */
#include "kernel/ban_maps.h"

#include <bpf/bpf.h>

static int ban_maps_write(const struct lb_ban_maps *m, const char *map, const void *key,
			  const void *value)
{
	return m->object ? bpf_map_update_elem(lb_object_fd(m->object, map), key, value, BPF_ANY)
			 : 0;
}

static int ban_maps_count(struct lb_ban_maps *m, uint64_t scope, int more)
{
	uint32_t *count =
		scope == LB_BAN_ALL_RULES ? &m->counts.in_all_rules : &m->counts.in_one_rule;
	const uint32_t first = 0;

	*count += (uint32_t)more;
	return ban_maps_write(m, "lb_ban_counts", &first, &m->counts);
}

int lb_ban_maps_set_scope(const struct lb_ban_maps *m, uint32_t index, uint64_t scope)
{
	return ban_maps_write(m, "lb_ban_scopes", &index, &scope);
}

int lb_ban_maps_add(struct lb_ban_maps *m, struct lb_ban_key key)
{
	if (!m->object)
		return 0;
	return ban_maps_write(m, "lb_bans", &key, &(uint8_t){0}) ?: ban_maps_count(m, key.scope, 1);
}

void lb_ban_maps_remove(struct lb_ban_maps *m, struct lb_ban_key key)
{
	if (m->object && !bpf_map_delete_elem(lb_object_fd(m->object, "lb_bans"), &key))
		(void)ban_maps_count(m, key.scope, -1);
}
