/* SPDX-License-Identifier: MIT */
/*
 * load: decides how big the tables are and brings the verdict program into the kernel. It must
 * never leave a part of it behind on failure, and never attach before the tables are complete:
 * a socket keeps the program it found when it was inserted.
 */
#include "kernel/sockmap/load.h"

#include <errno.h>
#include <sys/param.h>

#include <bpf/bpf.h>

#include <lb/limits.h>

#include "base/cleanup.h"
#include "kernel/libbpf_log.h"
#include "kernel/mapping.h"
#include "kernel/object.h"
#include "sk_verdict.skel.h"

static int load_set_sizes(struct lb_load *l)
{
	struct {
		struct bpf_map *map;
		uint32_t entries;
	} sizes[] = {
		{l->skel->maps.lb_socks, l->pairs * 2},
		{l->skel->maps.lb_cookies, l->pairs * 2},
		{l->skel->maps.lb_rings, l->workers},
		{l->skel->maps.lb_ring_state, l->workers},
		{l->skel->maps.lb_buckets, l->buckets_count},
	};
	int r;

	for (size_t i = 0; i < LB_ARRAY_SIZE(sizes); i++) {
		r = bpf_map__set_max_entries(sizes[i].map, sizes[i].entries);
		if (r)
			return r;
	}
	return lb_chunks_set_size(l->skel->maps.lb_gates, l->skel->maps.lb_gate_dir,
				  MIN(l->pairs * 2, 1u << LB_GATES_CHUNK_BITS), -1);
}

static int load_and_attach(struct lb_load *l, char *detail, size_t size)
{
	int r;

	l->skel = sk_verdict__open();
	r = l->skel ? load_set_sizes(l) : -errno;
	if (!r)
		r = lb_object_load(l->skel->skeleton, detail, size);
	if (r)
		return r;
	l->socks_fd = bpf_map__fd(l->skel->maps.lb_socks);
	l->cookies_fd = bpf_map__fd(l->skel->maps.lb_cookies);
	r = lb_chunks_open_with(&l->gates, l->skel->obj, l->skel->maps.lb_gate_dir, "lb_gate",
				l->skel->maps.lb_gates);
	if (!r)
		r = lb_mapping_open(bpf_map__fd(l->skel->maps.lb_ring_state), l->workers,
				    sizeof(*l->ring_state), (void **)&l->ring_state);
	if (!r)
		r = lb_mapping_open(bpf_map__fd(l->skel->maps.lb_buckets), l->buckets_count,
				    sizeof(*l->buckets), (void **)&l->buckets);
	if (r)
		return r;
	/*
	 * libbpf 1.1 has no link for a sockmap. The map keeps the program attached until the map
	 * itself is freed.
	 */
	return bpf_prog_attach(bpf_program__fd(l->skel->progs.sk_verdict), l->socks_fd,
			       BPF_SK_SKB_STREAM_VERDICT, 0);
}

int lb_load_open(struct lb_load *ret, uint32_t pairs, uint32_t workers, uint32_t buckets,
		 char *detail, size_t size)
{
	struct lb_load l = {.pairs = pairs, .workers = workers, .buckets_count = buckets};
	int r;

	detail[0] = '\0';
	lb_libbpf_log_start();
	r = load_and_attach(&l, detail, size);
	if (r) {
		lb_object_explain("sk_verdict", r, detail, size);
		lb_load_close(&l);
		return r;
	}
	*ret = l;
	return 0;
}

int lb_load_names(struct lb_load *ret)
{
	struct lb_load l = {};

	lb_libbpf_log_start();
	l.skel = sk_verdict__open();
	if (!l.skel)
		return -errno;
	*ret = l;
	return 0;
}

void lb_load_close(struct lb_load *l)
{
	lb_chunks_close(&l->gates);
	lb_mapping_close(l->ring_state, l->workers, sizeof(*l->ring_state));
	lb_mapping_close(l->buckets, l->buckets_count, sizeof(*l->buckets));
	sk_verdict__destroy(l->skel);
	*l = (struct lb_load){};
}

int lb_load_set_ring(struct lb_load *l, uint32_t worker, int ring_fd)
{
	return bpf_map_update_elem(bpf_map__fd(l->skel->maps.lb_rings), &worker, &ring_fd, BPF_ANY);
}

size_t lb_load_objects(const struct lb_load *l, struct lb_pin_object ret[LB_PIN_OBJECTS_MAX])
{
	const struct bpf_program *prog = l->skel->progs.sk_verdict;
	struct bpf_map *const maps[] = {
		l->skel->maps.lb_socks, l->skel->maps.lb_cookies,    l->skel->maps.lb_gates,
		l->skel->maps.lb_rings, l->skel->maps.lb_ring_state, l->skel->maps.lb_buckets,
	};
	size_t n = 0;

	_Static_assert(LB_ARRAY_SIZE(maps) + 1 <= LB_PIN_OBJECTS_MAX, "one for the program");
	for (size_t i = 0; i < LB_ARRAY_SIZE(maps); i++)
		ret[n++] = (struct lb_pin_object){bpf_map__name(maps[i]), bpf_map__fd(maps[i])};
	ret[n++] = (struct lb_pin_object){bpf_program__name(prog), bpf_program__fd(prog)};
	return n;
}
