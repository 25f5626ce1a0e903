/* SPDX-License-Identifier: MIT */
/*
 * graft_load: brings the graft program into the kernel, on tables of its own or on those of an
 * earlier daemon. It must never run the program on a map that is not exactly what it would have
 * made itself, and never leave a part behind on failure.
 */
#include "kernel/graft/load.h"

#include <errno.h>
#include <stdio.h>
#include <sys/param.h>
#include <sys/random.h>

#include <bpf/bpf.h>

#include <lb/limits.h>

#include "tc_graft.skel.h"

#define INDEX_BUCKETS_MIN 1024u

static const char *const names[LB_GRAFT_MAP_MAX_] = {
	[LB_GRAFT_MAP_V4] = "lb_graft_v4",
	[LB_GRAFT_MAP_V6] = "lb_graft_v6",
	[LB_GRAFT_MAP_GRAFTS] = "lb_grafts",
	[LB_GRAFT_MAP_RING] = "lb_graft_ring",
	[LB_GRAFT_MAP_COUNT] = "lb_graft_count",
	[LB_GRAFT_MAP_HOPS] = "lb_graft_hops",
	[LB_GRAFT_MAP_NAT_LISTEN] = "lb_nat_listen",
	[LB_GRAFT_MAP_NAT_RULES] = "lb_nat_rules",
	[LB_GRAFT_MAP_NAT_CHUNKS] = "lb_nat_chunks",
	[LB_GRAFT_MAP_NAT_BACKENDS] = "lb_nat_backends",
	[LB_GRAFT_MAP_NAT_WAYS] = "lb_nat_ways",
	[LB_GRAFT_MAP_NAT_SIDES] = "lb_nat_sides",
	[LB_GRAFT_MAP_NAT_FREE] = "lb_nat_free",
	[LB_GRAFT_MAP_NAT_RING] = "lb_nat_ring",
	[LB_GRAFT_MAP_NAT_COUNT] = "lb_nat_count",
	[LB_GRAFT_MAP_NAT_COUNT2] = "lb_nat_count2",
	[LB_GRAFT_MAP_NAT_CONFIG] = "lb_nat_config",
	[LB_GRAFT_MAP_NAT_PROGRAMS] = "lb_nat_programs",
	[LB_GRAFT_MAP_NAT_UP] = "lb_nat_up",
	[LB_GRAFT_MAP_NAT_BUCKETS] = "lb_nat_buckets",
	[LB_GRAFT_MAP_UDP] = "lb_graft_udp",
	[LB_GRAFT_MAP_META] = "lb_graft_meta",
};

const char *lb_graft_map_name(enum lb_graft_map which)
{
	return names[which];
}

/* Earlier versions make a table of <entries> in one piece. <grafts_fd> is -1 for a new table. */
static uint32_t graft_load_chunk_bits(uint32_t entries, int grafts_fd)
{
	uint32_t bits = LB_GRAFT_CHUNK_BITS;

	if (lb_map_info(grafts_fd).max_entries == entries)
		return LB_GRAFT_ENTRIES_BITS;
	while (LB_CHUNKS_MAX << bits < entries)
		bits++;
	return bits;
}

/* The buckets of lb_graft_index for <flows>: a power of two, with half of the slots free. */
static uint32_t graft_load_buckets(uint32_t flows)
{
	uint32_t buckets = INDEX_BUCKETS_MIN;

	while (buckets < flows)
		buckets *= 2;
	return buckets;
}

void lb_graft_load_fit_index(const struct lb_graft_load *l, uint32_t flows)
{
	uint32_t has = __atomic_load_n(l->index_mask, __ATOMIC_RELAXED) + 1;
	uint32_t needs = graft_load_buckets(MIN(flows, l->entries));

	/* After each change the programs have to fill it again. */
	if (needs > has || needs <= has / 4)
		__atomic_store_n(l->index_mask, needs - 1, __ATOMIC_RELAXED);
}

static int graft_load_size_chunks(struct lb_graft_load *l, const int *adopted)
{
	int grafts_fd = adopted ? adopted[LB_GRAFT_MAP_GRAFTS] : -1;
	int sides_fd = adopted ? adopted[LB_GRAFT_MAP_NAT_SIDES] : -1;
	const __typeof__(l->skel->maps) *m = &l->skel->maps;
	uint32_t chunk;

	l->chunk_bits = graft_load_chunk_bits(l->entries, grafts_fd);
	l->skel->rodata->graft_chunk_bits = l->chunk_bits;
	chunk = MIN(l->entries, 1u << l->chunk_bits);
	return lb_chunks_set_size(m->lb_grafts, m->lb_graft_dir, chunk, grafts_fd)
		       ?: lb_chunks_set_size(m->lb_nat_sides, m->lb_nat_side_dir, chunk, sides_fd);
}

static int graft_load_object(struct lb_graft_load *l, const int *adopted, char *detail, size_t size)
{
	/* Each CPU cuts one frame at a time. */
	const uint32_t cuts = MIN((uint32_t)libbpf_num_possible_cpus(), LB_JOINED_CUTS_MAX);
	struct lb_object_map maps[] = {
		[LB_GRAFT_MAP_V4] = {.entries = l->entries * 2},
		[LB_GRAFT_MAP_V6] = {.entries = l->entries * 2},
		[LB_GRAFT_MAP_HOPS] = {.memory = &l->hops},
		[LB_GRAFT_MAP_NAT_FREE] = {.entries = l->entries},
		[LB_GRAFT_MAP_META] = {.memory = &l->meta},
		/* The rest has no pins. */
		[LB_GRAFT_MAP_MAX_] = {"lb_graft_index", .entries = graft_load_buckets(l->entries)},
		{"lb_graft_cuts", .entries = cuts},
		{"lb_graft_pieces", .entries = cuts * LB_JOINED_PIECES_MAX},
		{"lb_graft_mask", .memory = &l->index_mask},
		{"lb_graft_joined", .memory = &l->joined},
		{},
	};
	int r;

	for (unsigned int i = 0; i < LB_GRAFT_MAP_MAX_; i++) {
		maps[i].name = names[i];
		maps[i].pinned = adopted ? &adopted[i] : NULL;
	}
	l->skel = LB_OBJECT_OPEN(&l->object, tc_graft);
	r = l->skel ? graft_load_size_chunks(l, adopted) : l->object.open_err;
	if (!r)
		r = lb_object_load(&l->object, maps, detail, size);
	if (l->object.stale)
		snprintf(detail, size,
			 "pinned map %s is not one that this version makes for %u grafts",
			 l->object.stale, l->entries);
	return r;
}

static int graft_load_describe(struct lb_graft_meta *meta, uint32_t entries)
{
	if (getrandom(meta->mark, sizeof(meta->mark), 0) != (ssize_t)sizeof(meta->mark))
		return -EIO;
	/* Make it a MAC address that is locally administered and unicast. */
	meta->mark[0] = (meta->mark[0] & 0xfc) | 0x02;
	meta->entries = entries;
	meta->abi = LB_GRAFT_ABI;
	return 0;
}

static int graft_load_open_chunks(struct lb_graft_load *l)
{
	int r;

	r = lb_chunks_open_with(&l->grafts, l->skel->obj, l->skel->maps.lb_graft_dir, "lb_graft",
				l->skel->maps.lb_grafts);
	if (!r)
		r = lb_chunks_open_with(&l->sides, l->skel->obj, l->skel->maps.lb_nat_side_dir,
					"lb_nat_side", l->skel->maps.lb_nat_sides);
	return r;
}

/* Removes the gateway from every leg: it is an index into a table that no longer exists. */
static void graft_load_forget_hops(struct lb_graft_load *l)
{
	struct lb_graft *grafts = l->grafts.memory;

	for (uint32_t i = 0; i < l->entries * 2; i++) {
		__u32 *flags = &grafts[i / 2].leg[i % 2].flags;

		if (*flags & LB_GRAFT_HOP_MASK)
			__atomic_fetch_and(flags, ~LB_GRAFT_HOP_MASK, __ATOMIC_RELAXED);
	}
}

static int graft_load_load(struct lb_graft_load *l, const int *adopted, char *detail, size_t size)
{
	int r = graft_load_object(l, adopted, detail, size);

	if (r)
		return r;
	l->prog_fd = bpf_program__fd(l->skel->progs.tc_graft);
	for (unsigned int i = 0; i < LB_GRAFT_MAP_MAX_; i++)
		l->fds[i] = lb_object_fd(&l->object, names[i]);
	lb_graft_load_fit_index(l, l->entries);
	/* Adopted flows may end as soon as the program is attached, and need their backends. */
	r = lb_directory_put(l->fds[LB_GRAFT_MAP_NAT_CHUNKS], 0, l->fds[LB_GRAFT_MAP_NAT_BACKENDS]);
	if (!r)
		r = graft_load_open_chunks(l);
	if (!r && adopted && adopted[LB_GRAFT_MAP_HOPS] < 0)
		graft_load_forget_hops(l);
	return r || adopted ? r : graft_load_describe(l->meta, l->entries);
}

int lb_graft_load_open(struct lb_graft_load *ret, uint32_t entries,
		       const int adopted[LB_GRAFT_MAP_MAX_], char *detail, size_t size)
{
	struct lb_graft_load l = {.entries = entries};
	int r;

	detail[0] = '\0';
	r = graft_load_load(&l, adopted, detail, size);
	if (r) {
		lb_object_explain(LB_GRAFT_PROGRAM, r, detail, size);
		lb_graft_load_close(&l);
		return r;
	}
	*ret = l;
	return 0;
}

void lb_graft_load_close(struct lb_graft_load *l)
{
	lb_chunks_close(&l->grafts);
	lb_chunks_close(&l->sides);
	lb_object_close(&l->object);
	*l = (struct lb_graft_load){};
}
