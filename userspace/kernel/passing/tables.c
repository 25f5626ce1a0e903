/* SPDX-License-Identifier: MIT */
/* Writes the maps of tc_passing that are not in the daemon's memory. See program.h. */
#include <stdlib.h>
#include <string.h>

#include <bpf/bpf.h>

#include "kernel/passing/handle.h"

#define TABLE(name, row, value)                                       \
	{                                                             \
		name, sizeof(struct row), offsetof(struct row, value) \
	}

static const struct table {
	const char *name;
	size_t row_bytes, key_bytes;
} tables[] = {
	[LB_PASSING_TABLE_ADDRESSES] = TABLE("lb_pass_addrs", lb_passing_address_row, is),
	[LB_PASSING_TABLE_PORTS] = TABLE("lb_pass_ports", lb_passing_port_row, unused),
	[LB_PASSING_TABLE_MACS] = TABLE("lb_pass_macs", lb_passing_mac_row, slot),
	[LB_PASSING_TABLE_IFACES] = TABLE("lb_pass_ifaces", lb_passing_iface_row, network),
};

int lb_passing_table_set(const struct lb_passing_program *p, enum lb_passing_table table,
			 const void *row)
{
	const struct table *t = &tables[table];

	return bpf_map_update_elem(lb_object_fd(&p->object, t->name), row,
				   (const char *)row + t->key_bytes, BPF_ANY);
}

static int tables_by_key(const void *a, const void *b, void *table)
{
	return memcmp(a, b, ((const struct table *)table)->key_bytes);
}

static bool tables_has_key(const struct table *t, const char *rows, size_t count, const void *key)
{
	for (size_t from = 0, to = count; from < to;) {
		size_t middle = from + (to - from) / 2;
		int order = memcmp(rows + middle * t->row_bytes, key, t->key_bytes);

		if (!order)
			return true;
		if (order < 0)
			from = middle + 1;
		else
			to = middle;
	}
	return false;
}

int lb_passing_table_fill(const struct lb_passing_program *p, enum lb_passing_table table,
			  void *rows, size_t count)
{
	const struct table *t = &tables[table];
	const int fd = lb_object_fd(&p->object, t->name);
	struct lb_passing_port key, next = {0}; /* the largest key */
	bool more;
	int err = 0;

	if (count)
		qsort_r(rows, count, t->row_bytes, tables_by_key, (void *)t);
	for (size_t i = 0; i < count && !err; i++)
		err = lb_passing_table_set(p, table, (char *)rows + i * t->row_bytes);
	more = !bpf_map_get_next_key(fd, NULL, &next);
	/* After a key that is gone the walk would begin anew, so it moves on first. */
	for (uint32_t i = 0; more && i < LB_PASSING_PORTS_MAX; i++) {
		key = next;
		more = !bpf_map_get_next_key(fd, &key, &next);
		if (!tables_has_key(t, rows, count, &key))
			(void)bpf_map_delete_elem(fd, &key);
	}
	return err;
}

size_t lb_passing_table_read(const struct lb_passing_program *p, enum lb_passing_table table,
			     void *rows, size_t max)
{
	const struct table *t = &tables[table];
	const int fd = lb_object_fd(&p->object, t->name);
	char *row = rows;
	size_t count = 0;

	while (count < max && !bpf_map_get_next_key(fd, count ? row - t->row_bytes : NULL, row) &&
	       !bpf_map_lookup_elem(fd, row, row + t->key_bytes)) {
		row += t->row_bytes;
		count++;
	}
	return count;
}
