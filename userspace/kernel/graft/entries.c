/* SPDX-License-Identifier: MIT */
/*
 * The entries of the table, which grows in chunks (kernel/chunks.h). Each chunk is pinned before a
 * flow can be in it, so the next daemon finds all flows.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include <bpf/bpf.h>

#include <lb/limits.h>
#include <lb/nat.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "kernel/graft/handle.h"

/* Time until the next try, when the table could not grow. */
#define PAUSE_MS 1000u

/* As lb_graft_table_next_chunk(), with the pins in <dir_fd>. Only with <pin> may it add one. */
static int entries_next_chunk(int dir_fd, bool pin, const struct lb_chunks *c, const char *name,
			      bool make)
{
	LB_AUTO_CLOSE int fd = -ENOENT;
	char numbered[32];
	int r = 0;

	snprintf(numbered, sizeof(numbered), "%s_%u", name, c->count);
	if (dir_fd >= 0)
		fd = lb_pin_check(dir_fd, numbered, NULL, 0) ?: lb_pin_get(dir_fd, numbered);
	if (fd == -ENOENT && make) {
		fd = lb_chunks_make(c, name);
		if (fd >= 0 && pin)
			r = lb_pin_put(dir_fd, numbered, fd);
	}
	return r ? r : LB_TAKE_FD(fd);
}

int lb_graft_table_next_chunk(const struct lb_graft_table *t, const struct lb_chunks *c,
			      const char *name, bool make)
{
	return entries_next_chunk(t->pin.dir_fd, t->pin.pinned, c, name, make);
}

/* Gives <g> its next chunk: the pinned one, or with <make> a new one. 0, -ENOENT or -errno. */
static int entries_add_chunk(int dir_fd, struct lb_chunks *g, enum lb_graft_map first, bool make)
{
	LB_AUTO_CLOSE int fd =
		entries_next_chunk(dir_fd, dir_fd >= 0, g, lb_graft_map_name(first), make);

	return fd < 0 ? fd : lb_chunks_add(g, fd);
}

/* The sides come first: an entry counts as soon as it is in <grafts>. */
static int entries_grow(struct lb_graft_load *l, int dir_fd, bool make)
{
	int r = 0;

	if (lb_chunks_entries(&l->grafts) >= l->entries)
		return -ENOSPC;
	if (l->sides.count == l->grafts.count)
		r = entries_add_chunk(dir_fd, &l->sides, LB_GRAFT_MAP_NAT_SIDES, make);
	return r ? r : entries_add_chunk(dir_fd, &l->grafts, LB_GRAFT_MAP_GRAFTS, make);
}

int lb_graft_entries_adopt(struct lb_graft_table *t, int dir_fd)
{
	int r = 0;

	for (uint32_t i = 1; i < LB_CHUNKS_MAX && !r; i++)
		r = entries_grow(&t->load, dir_fd, false);
	return r == -ENOENT || r == -ENOSPC ? 0 : r;
}

int lb_graft_table_grow(struct lb_graft_table *t)
{
	uint32_t made = lb_graft_table_entries_made(t);
	int r;

	if (made == t->load.entries || lb_clock_ms() < t->grow_again_ms)
		return -ENOSPC;
	r = entries_grow(&t->load, lb_graft_table_pins_fd(t, false), true);
	if (r && !t->grow_again_ms)
		lb_warn("graft: the table cannot grow beyond %u flows: %s", made, strerror(-r));
	t->grow_again_ms = r ? lb_clock_ms() + PAUSE_MS : 0;
	return r;
}

uint32_t lb_graft_table_entries(const struct lb_graft_table *t)
{
	return t->load.entries;
}

uint32_t lb_graft_table_entries_made(const struct lb_graft_table *t)
{
	return MIN(lb_chunks_entries(&t->load.grafts), t->load.entries);
}

void lb_graft_table_fit_index(const struct lb_graft_table *t, uint32_t flows)
{
	lb_graft_load_fit_index(&t->load, flows);
}

uint32_t lb_graft_table_chunk_bits(const struct lb_graft_table *t)
{
	return t->load.chunk_bits;
}

struct lb_graft *lb_graft_table_entry(struct lb_graft_table *t, uint32_t entry)
{
	return (struct lb_graft *)t->load.grafts.memory + entry;
}

struct lb_map_element lb_graft_table_entry_element(const struct lb_graft_table *t, uint32_t entry,
						   bool side)
{
	return lb_chunks_element(
		side ? &t->load.sides : &t->load.grafts,
		lb_graft_map_name(side ? LB_GRAFT_MAP_NAT_SIDES : LB_GRAFT_MAP_GRAFTS), entry);
}

struct lb_nat_side *lb_graft_table_sides(const struct lb_graft_table *t)
{
	return t->load.sides.memory;
}

int lb_graft_table_take_back(struct lb_graft_table *t, uint32_t *ret)
{
	const struct lb_graft *g;
	uint32_t entry;

	if (bpf_map_lookup_and_delete_elem(t->load.fds[LB_GRAFT_MAP_NAT_FREE], NULL, &entry) ||
	    entry >= lb_graft_table_entries_made(t))
		return -ENOSPC;
	/* A daemon without the path has taken its entries, and left the queue as it was. */
	g = lb_graft_table_entry(t, entry);
	if (g->stage != LB_GRAFT_FREE || g->owner != LB_GRAFT_BY_PROGRAM)
		return -ENOSPC;
	*ret = entry;
	return 0;
}
