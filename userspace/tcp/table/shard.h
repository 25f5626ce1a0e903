/* SPDX-License-Identifier: MIT */
/*
 * Which worker keeps which entries of the kernel's table. The entries are dealt out in runs, and
 * those of one worker are its shard. An entry's number alone decides, so no flow ever moves.
 */
#ifndef LB_TCP_TABLE_SHARD_H
#define LB_TCP_TABLE_SHARD_H

#include <stdbool.h>
#include <stdint.h>

#include "loop/rotation.h"

/*
 * Most workers that have a shard. More would gain nothing: the kernel carries out one request to
 * conntrack at a time (nfnl_lock()), and all CPUs share one ring for the ends of flows.
 */
#define LB_SHARDS_MAX LB_ROTATION_SEATS_MAX
/* Entries in a run. Flows that begin together often end together, and then wake one worker. */
#define LB_SHARD_RUN 256u

struct lb_shard {
	uint32_t index; /* that of its worker */
	uint32_t count; /* of all shards, 1 to LB_SHARDS_MAX */
};

static inline uint32_t lb_shards_for(uint32_t workers)
{
	return workers < LB_SHARDS_MAX ? workers : LB_SHARDS_MAX;
}

/* The index of the shard that has <entry>. */
static inline uint32_t lb_shard_of(uint32_t entry, uint32_t shards)
{
	return entry / LB_SHARD_RUN % shards;
}

/* How many entries of the shard are below <entry>. For one of its own, that is its position. */
static inline uint32_t lb_shard_below(struct lb_shard s, uint32_t entry)
{
	uint32_t whole = entry / LB_SHARD_RUN / s.count * LB_SHARD_RUN;
	uint32_t last = lb_shard_of(entry, s.count);

	if (last == s.index)
		return whole + entry % LB_SHARD_RUN;
	return last > s.index ? whole + LB_SHARD_RUN : whole;
}

/* The entry at <position> among those of the shard. */
static inline uint32_t lb_shard_entry(struct lb_shard s, uint32_t position)
{
	return (position / LB_SHARD_RUN * s.count + s.index) * LB_SHARD_RUN +
	       position % LB_SHARD_RUN;
}

/* The first entry of the shard from <entry> on. */
static inline uint32_t lb_shard_from(struct lb_shard s, uint32_t entry)
{
	return lb_shard_entry(s, lb_shard_below(s, entry));
}

/* The entry of the shard that follows its own <entry>. */
static inline uint32_t lb_shard_next(struct lb_shard s, uint32_t entry)
{
	return (entry + 1) % LB_SHARD_RUN ? entry + 1 : entry + 1 + (s.count - 1) * LB_SHARD_RUN;
}

#define lb_shard_for_each(entry, shard, entries)                             \
	for (uint32_t entry = lb_shard_entry(shard, 0); (entry) < (entries); \
	     (entry) = lb_shard_next(shard, entry))

#endif
