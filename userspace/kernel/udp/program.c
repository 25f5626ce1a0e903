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
#include "kernel/libbpf_log.h"
#include "kernel/mapping.h"
#include "kernel/object.h"
#include "kernel/pin.h"
#include "kernel/records.h"
#include "tc_udp.skel.h"

#define HOOK "lb_graft_udp"

struct lb_udp_program {
	struct tc_udp *skel;
	struct lb_graft_table *grafts;
	struct lb_udp_shared *shared;
	struct lb_udp_stock *stocks;
	struct lb_udp_depot *depot;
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

static struct bpf_map *program_map_of(const struct lb_udp_program *p, enum lb_udp_map which)
{
	return bpf_object__find_map_by_name(p->skel->obj, names[which]);
}

int lb_udp_program_named_map_fd(const struct lb_udp_program *p, const char *name)
{
	const struct bpf_map *map = bpf_object__find_map_by_name(p->skel->obj, name);

	return map ? bpf_map__fd(map) : -1;
}

int lb_udp_program_map_fd(const struct lb_udp_program *p, enum lb_udp_map which)
{
	return lb_udp_program_named_map_fd(p, names[which]);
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

static int program_adopt(const struct lb_udp_program *p, const int *adopted)
{
	int err = 0;

	for (int i = 0; i < LB_UDP_MAP_MAX_ && !err; i++) {
		const struct bpf_map_info info = lb_map_info(adopted[i]);
		struct bpf_map *map = program_map_of(p, i);

		if (info.type != bpf_map__type(map) || info.map_flags != bpf_map__map_flags(map) ||
		    info.value_size != bpf_map__value_size(map))
			return -ESTALE;
		err = bpf_map__reuse_fd(map, adopted[i]);
	}
	return err;
}

static int program_set_sizes(const struct lb_udp_program *p, uint32_t entries, uint32_t buckets)
{
	int err = bpf_map__set_max_entries(p->skel->maps.lb_udp_flows, entries);

	return err ? err : bpf_map__set_max_entries(p->skel->maps.lb_udp_index, 2 * buckets);
}

static void program_on_record(void *arg, const void *record, size_t size)
{
	struct lb_udp_program *p = arg;

	p->fn(p->arg, *(const uint32_t *)record);
}

static int program_load(struct lb_udp_program *p, char *detail, size_t size)
{
	int err = lb_graft_table_share_maps(p->grafts, p->skel->obj);

	if (!err)
		err = lb_object_load(p->skel->skeleton, detail, size);
	if (!err)
		err = lb_mapping_open(bpf_map__fd(p->skel->maps.lb_udp_shared), 1,
				      sizeof(*p->shared), (void **)&p->shared);
	if (!err)
		err = lb_mapping_open(bpf_map__fd(p->skel->maps.lb_udp_stocks), LB_UDP_STOCKS,
				      sizeof(*p->stocks), (void **)&p->stocks);
	if (!err)
		err = lb_mapping_open(bpf_map__fd(p->skel->maps.lb_udp_depot), 1, sizeof(*p->depot),
				      (void **)&p->depot);
	if (err)
		return err;
	return lb_records_open(&p->ring, lb_udp_program_ring_fd(p), program_on_record, p);
}

int lb_udp_program_open(struct lb_udp_program **ret, struct lb_graft_table *t, uint32_t entries,
			uint32_t buckets, const int *adopted, char *detail, size_t size)
{
	LB_AUTO(lb_udp_program_close) struct lb_udp_program *p = calloc(1, sizeof(*p));
	int err = -ENOMEM;

	detail[0] = '\0';
	lb_libbpf_log_start();
	if (p) {
		p->grafts = t;
		p->skel = tc_udp__open();
	}
	if (p && p->skel)
		err = adopted ? program_adopt(p, adopted) : program_set_sizes(p, entries, buckets);
	if (!err)
		err = program_load(p, detail, size);
	if (!err && !adopted)
		err = program_pin(p, detail, size);
	if (err) {
		lb_object_explain("tc_udp", err, detail, size);
		return err;
	}
	*ret = LB_TAKE_PTR(p);
	return 0;
}

int lb_udp_program_try(char *detail, size_t size)
{
	struct tc_udp *skel;
	struct bpf_map *map;
	int err = -ENOMEM;

	detail[0] = '\0';
	lb_libbpf_log_start();
	skel = tc_udp__open();
	if (skel) {
		/* Only tc_graft uses the directories, and knows their sizes. */
		bpf_object__for_each_map(map, skel->obj)
		{
			if (bpf_map__type(map) == BPF_MAP_TYPE_ARRAY_OF_MAPS)
				(void)bpf_map__set_autocreate(map, false);
		}
		err = lb_object_load(skel->skeleton, detail, size);
	}
	if (err)
		lb_object_explain("tc_udp", err, detail, size);
	tc_udp__destroy(skel);
	return err;
}

void lb_udp_program_close(struct lb_udp_program **pp)
{
	struct lb_udp_program *p = LB_TAKE_PTR(*pp);

	if (!p)
		return;
	lb_records_close(&p->ring);
	lb_mapping_close(p->shared, 1, sizeof(*p->shared));
	lb_mapping_close(p->stocks, LB_UDP_STOCKS, sizeof(*p->stocks));
	lb_mapping_close(p->depot, 1, sizeof(*p->depot));
	tc_udp__destroy(p->skel);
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

struct lb_udp_stock *lb_udp_program_stocks(const struct lb_udp_program *p)
{
	return p->stocks;
}

struct lb_udp_depot *lb_udp_program_depot(const struct lb_udp_program *p)
{
	return p->depot;
}

int lb_udp_program_witness_fd(const struct lb_udp_program *p)
{
	return bpf_program__fd(p->skel->progs.tc_udp_witness);
}

int lb_udp_program_serve(const struct lb_udp_program *p, const struct lb_udp_address *address,
			 const struct lb_udp_served *served)
{
	int fd = bpf_map__fd(p->skel->maps.lb_udp_served);

	return served ? bpf_map_update_elem(fd, address, served, BPF_ANY)
		      : bpf_map_delete_elem(fd, address);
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

uint64_t lb_udp_program_count(const struct lb_udp_program *p, enum lb_udp_left which)
{
	uint64_t sum = 0;

	(void)lb_object_sum(bpf_map__fd(p->skel->maps.lb_udp_counts), which, &sum, 1);
	return sum;
}
