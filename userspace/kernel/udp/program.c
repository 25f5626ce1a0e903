/* SPDX-License-Identifier: MIT */
/* See program.h. */
#include "kernel/udp/program.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <bpf/bpf.h>

#include <lb/nat_route.h>

#include "base/cleanup.h"
#include "host/route_table.h"
#include "kernel/graft/table.h"
#include "kernel/map_types.h"
#include "kernel/object.h"
#include "kernel/pin.h"
#include "kernel/records.h"
#include "tc_udp.skel.h"

#define HOOK "lb_graft_udp"

struct lb_udp_program {
	struct lb_object object;
	struct tc_udp *skel;
	struct lb_graft_table *grafts;
	struct lb_udp_shared *shared;
	struct lb_records ring;
	/* During lb_udp_program_consume(). */
	void (*fn)(void *arg, uint32_t entry);
	void *arg;
};

static const char *const names[LB_UDP_MAP_MAX_] = {
	[LB_UDP_MAP_INDEX] = "lb_udp_index",
	[LB_UDP_MAP_FLOWS] = "lb_udp_flows",
	[LB_UDP_MAP_META] = "lb_udp_meta",
};

const struct lb_object *lb_udp_program_object(const struct lb_udp_program *p)
{
	return &p->object;
}

int lb_udp_program_map_fd(const struct lb_udp_program *p, enum lb_udp_map which)
{
	return lb_object_fd(&p->object, names[which]);
}

/* --- pins ------------------------------------------------------------------------------------- */

int lb_udp_program_find(const struct lb_graft_table *t, int fds[LB_UDP_MAP_MAX_])
{
	int dir_fd = lb_graft_table_pins_fd(t, false);

	for (int i = 0; i < LB_UDP_MAP_MAX_; i++) {
		int fd = dir_fd < 0 ? -ENOENT : lb_pin_get(dir_fd, names[i]);

		if (fd < 0) {
			while (i--)
				close(fds[i]);
			return fd;
		}
		fds[i] = fd;
	}
	return 0;
}

uint32_t lb_udp_program_entries(const int fds[LB_UDP_MAP_MAX_])
{
	const struct bpf_map_info flows = lb_map_info(fds[LB_UDP_MAP_FLOWS]);

	if (flows.value_size != sizeof(struct lb_udp_flow) ||
	    lb_map_info(fds[LB_UDP_MAP_INDEX]).value_size != sizeof(struct lb_udp_bucket) ||
	    lb_map_info(fds[LB_UDP_MAP_META]).value_size != sizeof(struct lb_udp_meta))
		return 0;
	return flows.max_entries;
}

static void program_unpin(const struct lb_graft_table *t)
{
	int dir_fd = lb_graft_table_pins_fd(t, false);

	for (int i = LB_UDP_MAP_MAX_; dir_fd >= 0 && i--;)
		unlinkat(dir_fd, names[i], 0);
}

static int program_pin(const struct lb_udp_program *p, char *detail, size_t size)
{
	int dir_fd = lb_graft_table_pins_fd(p->grafts, false), err = 0;

	program_unpin(p->grafts);
	for (int i = 0; i < LB_UDP_MAP_MAX_ && dir_fd >= 0 && !err; i++)
		err = lb_pin_put(dir_fd, names[i], lb_udp_program_map_fd(p, i));
	if (err) {
		snprintf(detail, size, "cannot pin the table of UDP flows: %s", strerror(-err));
		program_unpin(p->grafts);
	}
	return err;
}

void lb_udp_program_remove(const struct lb_graft_table *t)
{
	for (uint32_t i = 0; i < LB_UDP_PROGRAM_MAX_; i++)
		bpf_map_delete_elem(lb_graft_table_map_fd(t, HOOK), &i);
	program_unpin(t);
}

/* --- loading ---------------------------------------------------------------------------------- */

static void program_on_record(void *arg, const void *record, size_t size)
{
	struct lb_udp_program *p = arg;

	p->fn(p->arg, *(const uint32_t *)record);
}

static int program_load(struct lb_udp_program *p, uint32_t entries, uint32_t buckets,
			const int *adopted, char *detail, size_t size)
{
	struct lb_object_map maps[] = {
		[LB_UDP_MAP_INDEX] = {.entries = 2 * buckets},
		[LB_UDP_MAP_FLOWS] = {.entries = entries},
		/* The rest has no pins. */
		[LB_UDP_MAP_MAX_] = {"lb_udp_shared", .memory = &p->shared},
		{},
	};

	for (int i = 0; i < LB_UDP_MAP_MAX_; i++) {
		maps[i].name = names[i];
		maps[i].pinned = adopted ? &adopted[i] : NULL;
		maps[i].adoption = LB_ADOPT_ANY_SIZE;
	}
	p->skel = LB_OBJECT_OPEN(&p->object, tc_udp);
	lb_object_share(&p->object, lb_graft_table_object(p->grafts));
	return lb_object_load(&p->object, maps, detail, size)
		       ?: lb_records_open(&p->ring, lb_udp_program_ring_fd(p), program_on_record,
					  p);
}

int lb_udp_program_open(struct lb_udp_program **ret, struct lb_graft_table *t, uint32_t entries,
			uint32_t buckets, const int *adopted, char *detail, size_t size)
{
	LB_AUTO(lb_udp_program_close) struct lb_udp_program *p = calloc(1, sizeof(*p));
	int err;

	if (!p)
		return lb_object_no_memory("tc_udp", detail, size);
	p->grafts = t;
	err = program_load(p, entries, buckets, adopted, detail, size);
	if (!err && !adopted)
		err = program_pin(p, detail, size);
	if (!err)
		*ret = LB_TAKE_PTR(p);
	return lb_object_explain("tc_udp", err, detail, size);
}

int lb_udp_program_try(char *detail, size_t size)
{
	LB_AUTO(lb_object_close) struct lb_object object = {};
	const struct tc_udp *skel = LB_OBJECT_OPEN(&object, tc_udp);

	/* Only tc_graft uses the directories, and knows their sizes. */
	for (struct bpf_map *m = NULL; skel && (m = bpf_object__next_map(skel->obj, m));)
		if (bpf_map__type(m) == BPF_MAP_TYPE_ARRAY_OF_MAPS)
			(void)bpf_map__set_autocreate(m, false);
	return lb_object_load(&object, NULL, detail, size);
}

void lb_udp_program_close(struct lb_udp_program **pp)
{
	struct lb_udp_program *p = LB_TAKE_PTR(*pp);

	if (!p)
		return;
	lb_records_close(&p->ring);
	lb_object_close(&p->object);
	free(p);
}

/* --- in service ------------------------------------------------------------------------------- */

static int program_fd(const struct lb_udp_program *p, enum lb_udp_entry_point which)
{
	return bpf_program__fd(which == LB_UDP_PROGRAM_ICMP ? p->skel->progs.tc_udp_icmp
							    : p->skel->progs.tc_udp);
}

int lb_udp_program_start(struct lb_udp_program *p)
{
	int err = 0;

	for (uint32_t i = 0; i < LB_UDP_PROGRAM_MAX_ && !err; i++) {
		int fd = program_fd(p, i);

		err = bpf_map_update_elem(lb_graft_table_map_fd(p->grafts, HOOK), &i, &fd, BPF_ANY);
	}
	return err;
}

struct lb_udp_shared *lb_udp_program_shared(const struct lb_udp_program *p)
{
	return p->shared;
}

struct lb_host *lb_udp_program_host(const struct lb_udp_program *p)
{
	return lb_graft_table_host(p->grafts);
}

int lb_udp_program_ring_fd(const struct lb_udp_program *p)
{
	return bpf_map__fd(p->skel->maps.lb_udp_ring);
}

uint32_t lb_udp_program_consume(struct lb_udp_program *p, void (*fn)(void *arg, uint32_t entry),
				void *arg)
{
	p->fn = fn;
	p->arg = arg;
	return lb_records_read(&p->ring);
}

int lb_udp_program_write_route(void *program, const struct lb_prefix_route *w, bool remove)
{
	const struct lb_udp_program *p = program;
	int fd = bpf_map__fd(p->skel->maps.lb_udp_ways);

	return remove ? bpf_map_delete_elem(fd, &w->prefix)
		      : bpf_map_update_elem(fd, &w->prefix, &w->value, BPF_ANY);
}

bool lb_udp_program_is_bridged(const struct lb_udp_program *p, const lb_mapped_ip peer)
{
	const struct lb_nat_prefix key = {128, {peer[0], peer[1], peer[2], peer[3]}};
	struct lb_nat_route route;

	return !bpf_map_lookup_elem(bpf_map__fd(p->skel->maps.lb_udp_ways), &key, &route) &&
	       route.closed == LB_NAT_ROUTE_BRIDGE;
}

uint64_t lb_udp_program_count(const struct lb_udp_program *p, enum lb_udp_pass which)
{
	return lb_object_count(bpf_map__fd(p->skel->maps.lb_udp_counts), which);
}
