/* SPDX-License-Identifier: MIT */
/* See table/maps.h. */
#include "udp/table/maps.h"

#include <string.h>

static int table_maps_map(struct lb_udp_table_maps *m, const int *fds, uint32_t entries)
{
	size_t buckets = 2 * (size_t)lb_udp_table_buckets(entries);
	struct lb_mappings *all = &m->mappings;
	struct lb_udp_table *t = &m->table;
	int err = lb_mappings_add(all, fds[LB_UDP_MAP_META], sizeof(*t->meta), &t->meta);

	if (!err)
		err = lb_mappings_add(all, fds[LB_UDP_MAP_INDEX], buckets * sizeof(*t->index),
				      &t->index);
	if (!err)
		err = lb_mappings_add(all, fds[LB_UDP_MAP_FLOWS], entries * sizeof(*t->flows),
				      &t->flows);
	return err;
}

int lb_udp_table_maps_make(struct lb_udp_table_maps *ret, const struct lb_udp_program *p,
			   uint32_t entries)
{
	int fds[LB_UDP_MAP_MAX_], err;

	for (int i = 0; i < LB_UDP_MAP_MAX_; i++)
		fds[i] = lb_udp_program_map_fd(p, i);
	err = table_maps_map(ret, fds, entries);
	if (!err)
		err = lb_udp_table_format(&ret->table, entries);
	if (err)
		lb_udp_table_maps_close(ret);
	return err;
}

static const char *table_maps_check(struct lb_udp_table_maps *m, const int *fds)
{
	uint32_t entries = lb_udp_program_entries(fds);
	int err;

	if (!entries)
		return "they have the layout of another version";
	err = table_maps_map(m, fds, entries);
	if (err)
		return strerror(-err);
	if (m->table.meta->abi != LB_UDP_ABI)
		return "they have the layout of another version";
	if (m->table.meta->entries != entries || !lb_udp_table_is_sound(m->table.meta))
		return "they are damaged";
	return NULL;
}

const char *lb_udp_table_maps_open(struct lb_udp_table_maps *ret, const int fds[LB_UDP_MAP_MAX_])
{
	const char *why = table_maps_check(ret, fds);

	if (why)
		lb_udp_table_maps_close(ret);
	return why;
}

void lb_udp_table_maps_close(struct lb_udp_table_maps *m)
{
	lb_mappings_close(&m->mappings);
	*m = (struct lb_udp_table_maps){0};
}
