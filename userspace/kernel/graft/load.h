/* SPDX-License-Identifier: MIT */
/* Loads the graft program and its maps. Only graft/load.c uses the skeleton. */
#ifndef LB_KERNEL_GRAFT_LOAD_H
#define LB_KERNEL_GRAFT_LOAD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/graft.h>
#include <lb/joined.h>

#include "kernel/chunks.h"
#include "kernel/object.h"

struct tc_graft;

/* The maps. META is pinned last and moved last: where it is, all others are too. */
enum lb_graft_map {
	LB_GRAFT_MAP_V4,
	LB_GRAFT_MAP_V6,
	LB_GRAFT_MAP_GRAFTS,
	LB_GRAFT_MAP_RING,
	LB_GRAFT_MAP_COUNT,
	LB_GRAFT_MAP_HOPS,
	LB_GRAFT_MAP_NAT_LISTEN, /* the tables of lb/nat.h */
	LB_GRAFT_MAP_NAT_RULES,
	LB_GRAFT_MAP_NAT_CHUNKS,
	LB_GRAFT_MAP_NAT_BACKENDS,
	LB_GRAFT_MAP_NAT_WAYS,
	LB_GRAFT_MAP_NAT_SIDES,
	LB_GRAFT_MAP_NAT_FREE,
	LB_GRAFT_MAP_NAT_RING,
	LB_GRAFT_MAP_NAT_COUNT,
	LB_GRAFT_MAP_NAT_COUNT2,
	LB_GRAFT_MAP_NAT_CONFIG,
	LB_GRAFT_MAP_NAT_PROGRAMS,
	LB_GRAFT_MAP_NAT_UP,
	LB_GRAFT_MAP_NAT_BUCKETS,
	LB_GRAFT_MAP_UDP, /* the programs of lb/udp_offload.h */
	LB_GRAFT_MAP_META,
	LB_GRAFT_MAP_MAX_
};
/* Tables of earlier versions may be without these maps. */
static inline bool lb_graft_map_may_lack(unsigned int which)
{
	return which >= LB_GRAFT_MAP_HOPS && which < LB_GRAFT_MAP_META;
}
#define LB_GRAFT_PROGRAM "tc_graft"

struct lb_graft_load {
	struct lb_object object; /* owns every descriptor below */
	struct tc_graft *skel;
	uint32_t entries;
	uint32_t chunk_bits; /* a chunk has up to 2^chunk_bits of the entries */
	int prog_fd;
	int fds[LB_GRAFT_MAP_MAX_];
	/* Memory that the program shares with us. */
	struct lb_chunks grafts, sides; /* struct lb_graft and struct lb_nat_side, by entry */
	struct lb_graft_meta *meta;
	struct lb_graft_gateway *hops; /* LB_GRAFT_HOPS_MAX of them */
	uint32_t *index_mask;          /* atomic: lb_graft_mask */
	struct lb_joined *joined;
};

/* The name of the map, and of its pin. */
const char *lb_graft_map_name(enum lb_graft_map which);

/*
 * Loads the program. When <adopted> is not NULL, the program uses these maps, which stay the
 * caller's; -1 stands for a map that has to be made. Otherwise it gets new maps with room for
 * <entries> grafts, and lb_graft_meta describes them.
 *
 * On success *ret owns program and maps. Otherwise -errno, *ret untouched, nothing loaded, and
 * <detail> holds the reason. -ESTALE: an adopted map is not what a daemon of this version would
 * have made for <entries>.
 */
int lb_graft_load_open(struct lb_graft_load *ret, uint32_t entries,
		       const int adopted[LB_GRAFT_MAP_MAX_], char *detail, size_t size);
/* See lb_graft_table_fit_index(). */
void lb_graft_load_fit_index(const struct lb_graft_load *l, uint32_t flows);
/* Harmless on a zeroed struct; leaves it zeroed. */
void lb_graft_load_close(struct lb_graft_load *l);

#endif
