/* SPDX-License-Identifier: MIT */
/*
 * load: decides how big the tables are and brings the verdict program into the kernel. It must
 * never leave a part of it behind on failure, and never attach before the tables are complete:
 * a socket keeps the program it found when it was inserted.
 */
#include "kernel/sockmap/load.h"

#include <string.h>
#include <sys/param.h>

#include <bpf/bpf.h>

#include <lb/limits.h>

#include "base/cleanup.h"
#include "sk_verdict.skel.h"

static int load_and_attach(struct lb_load *l, char *detail, size_t size)
{
	const struct lb_object_map maps[] = {
		{"lb_socks", .entries = l->pairs * 2},
		{"lb_cookies", .entries = l->pairs * 2},
		{"lb_rings", .entries = l->workers},
		{"lb_ring_state", .entries = l->workers, .memory = &l->ring_state},
		{"lb_buckets", .entries = l->buckets_count, .memory = &l->buckets},
		{},
	};
	uint32_t bits = (uint32_t)__builtin_ctz(LB_GATES_CHUNK_MIN);
	int r;

	l->skel = LB_OBJECT_OPEN(&l->object, sk_verdict);
	if (!l->skel)
		return l->object.open_err;
	while (LB_CHUNKS_MAX << bits < l->pairs * 2)
		bits++;
	l->skel->rodata->gates_chunk_bits = bits;
	r = lb_chunks_set_size(l->skel->maps.lb_gates, l->skel->maps.lb_gate_dir,
			       MIN(l->pairs * 2, 1u << bits), -1);
	if (!r)
		r = lb_object_load(&l->object, maps, detail, size);
	if (r)
		return r;
	l->socks_fd = bpf_map__fd(l->skel->maps.lb_socks);
	l->cookies_fd = bpf_map__fd(l->skel->maps.lb_cookies);
	r = lb_chunks_open_with(&l->gates, l->skel->obj, l->skel->maps.lb_gate_dir, "lb_gate",
				l->skel->maps.lb_gates);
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
	r = load_and_attach(&l, detail, size);
	if (r) {
		lb_object_explain("sk_verdict", r, detail, size);
		lb_load_close(&l);
		return r;
	}
	*ret = l;
	return 0;
}

void lb_load_close(struct lb_load *l)
{
	lb_chunks_close(&l->gates);
	lb_object_close(&l->object);
	*l = (struct lb_load){};
}

int lb_load_set_ring(struct lb_load *l, uint32_t worker, int ring_fd)
{
	return bpf_map_update_elem(bpf_map__fd(l->skel->maps.lb_rings), &worker, &ring_fd, BPF_ANY);
}

size_t lb_load_objects(const struct lb_load *l, struct lb_pin_object ret[LB_PIN_OBJECTS_MAX])
{
	static const struct lb_pin_object pins[] = {
		{"lb_socks", -1},      {"lb_cookies", -1}, {"lb_gates", -1},   {"lb_rings", -1},
		{"lb_ring_state", -1}, {"lb_buckets", -1}, {"sk_verdict", -1},
	};

	_Static_assert(LB_ARRAY_SIZE(pins) <= LB_PIN_OBJECTS_MAX, "all of them fit");
	memcpy(ret, pins, sizeof(pins));
	if (l)
		lb_object_fill_pins(&l->object, ret, LB_ARRAY_SIZE(pins));
	return LB_ARRAY_SIZE(pins);
}
