/* SPDX-License-Identifier: MIT */
/* See lane.h. */
#include "udp/lane.h"

#include <errno.h>
#include <stdlib.h>

#include <lb/flow.h>

#include "udp/shard.h"

/* The inboxes bound the number of lanes to about this. */
#define BUCKETS 8192u
#define LOCKS   64u

struct lb_udp_lane {
	struct lb_udp_lane *next; /* in its bucket */
	struct lb_udp_key key;
	uint32_t bucket;
	uint32_t datagrams;
	uint8_t first;                     /* the index of the shard that gets them */
	uint8_t onward[LB_UDP_SHARDS_MAX]; /* atomic; by shard: 1 + the index of the next, or 0 */
	/* For the shard at which it ends. */
	uint32_t done;
	struct lb_udp_lane *next_done;
};

/* A lock has the buckets whose number leaves its own as the remainder. */
struct lb_udp_lanes {
	struct lane_part {
		pthread_mutex_t lock;
		uint32_t count;
		struct lb_udp_lane *buckets[BUCKETS / LOCKS];
	} parts[LOCKS];
};

static uint32_t lane_bucket_of(const struct lb_udp *u, const struct lb_udp_key *key)
{
	return lb_udp_hash(key, u->opts.table.meta->secret) % BUCKETS;
}

static struct lane_part *lane_part_of(const struct lb_udp *u, uint32_t bucket)
{
	return &u->common->lanes->parts[bucket % LOCKS];
}

/* Returns the link that leads to the lane with <key>, or else the last of its bucket. */
static struct lb_udp_lane **lane_link_to(const struct lb_udp *u, uint32_t bucket,
					 const struct lb_udp_key *key)
{
	struct lb_udp_lane **link = &lane_part_of(u, bucket)->buckets[bucket / LOCKS];

	while (*link && !lb_udp_key_equal(&(*link)->key, key))
		link = &(*link)->next;
	return link;
}

struct lb_udp_way lb_udp_lane_enter(struct lb_udp *u, const struct lb_udp_key *key,
				    struct lb_udp *wish)
{
	uint32_t bucket = lane_bucket_of(u, key);
	struct lane_part *part = lane_part_of(u, bucket);
	LB_UDP_LOCKED(&part->lock);
	struct lb_udp_lane **link = lane_link_to(u, bucket, key);
	bool is_new = false;

	if (!*link) {
		const struct lb_udp *keeper =
			lb_udp_keeper(u, lb_udp_table_find(&u->opts.table, LB_LEG_CLIENT, key));

		*link = malloc(sizeof(**link));
		if (!*link)
			return (struct lb_udp_way){0};
		is_new = !keeper;
		**link = (struct lb_udp_lane){
			.key = *key, .bucket = bucket, .first = (uint8_t)(keeper ?: wish)->index};
		part->count++;
	}
	(*link)->datagrams++;
	return (struct lb_udp_way){*link, u->common->shards[(*link)->first], is_new};
}

static void lane_subtract(struct lb_udp *u, struct lb_udp_lane *lane, uint32_t datagrams)
{
	struct lane_part *part = lane_part_of(u, lane->bucket);
	LB_UDP_LOCKED(&part->lock);

	lane->datagrams -= datagrams;
	if (lane->datagrams)
		return;
	*lane_link_to(u, lane->bucket, &lane->key) = lane->next;
	part->count--;
	free(lane);
}

void lb_udp_lane_release(struct lb_udp *u, struct lb_udp_lane *lane)
{
	if (lane)
		lane_subtract(u, lane, 1);
}

void lb_udp_lane_done(struct lb_udp *u, struct lb_udp_lane *lane)
{
	if (!lane || lane->done++)
		return;
	lane->next_done = u->lanes_done;
	u->lanes_done = lane;
	lb_udp_flush_soon(u);
}

void lb_udp_lanes_release(struct lb_udp *u)
{
	while (u->lanes_done) {
		struct lb_udp_lane *lane = u->lanes_done;
		uint32_t done = lane->done;

		u->lanes_done = lane->next_done;
		lane->done = 0;
		lane_subtract(u, lane, done);
	}
}

struct lb_udp *lb_udp_lane_next(const struct lb_udp_lane *lane, const struct lb_udp *u)
{
	uint8_t next = lane ? __atomic_load_n(&lane->onward[u->index], __ATOMIC_ACQUIRE) : 0;

	return next ? u->common->shards[next - 1] : NULL;
}

bool lb_udp_lane_may_pass(const struct lb_udp_lane *lane, const struct lb_udp *to)
{
	return lane && !lb_udp_lane_next(lane, to);
}

void lb_udp_lane_pass(struct lb_udp_lane *lane, const struct lb_udp *from, const struct lb_udp *to)
{
	__atomic_store_n(&lane->onward[from->index], (uint8_t)(to->index + 1), __ATOMIC_RELEASE);
}

/* The key with which the datagrams of the client of <e> arrive. */
static struct lb_udp_key lane_key_of(const struct lb_udp_entry *e)
{
	struct lb_udp_key key = lb_udp_flow_of(e)->side[LB_LEG_CLIENT].key;

	key.variant = lb_udp_flow_of(e)->scope;
	return key;
}

bool lb_udp_lane_hold(const struct lb_udp_entry *e)
{
	const struct lb_udp_key key = lane_key_of(e);

	return lb_udp_lane_hold_key(e->udp, &key);
}

bool lb_udp_lane_hold_key(struct lb_udp *u, const struct lb_udp_key *key)
{
	struct lb_udp_way way;

	if (!u->common->lanes)
		return true;
	way = lb_udp_lane_enter(u, key, u);
	while (way.to && lb_udp_lane_next(way.lane, way.to))
		way.to = lb_udp_lane_next(way.lane, way.to);
	if (way.to == u)
		lb_udp_lane_done(u, way.lane);
	else
		lb_udp_lane_release(u, way.lane);
	return way.to == u;
}

static bool lane_exists(const struct lb_udp *u, const struct lb_udp_key *key)
{
	uint32_t bucket = lane_bucket_of(u, key);
	LB_UDP_LOCKED(&lane_part_of(u, bucket)->lock);

	return *lane_link_to(u, bucket, key);
}

bool lb_udp_lane_is_used(const struct lb_udp_entry *e)
{
	const struct lb_udp_key key = lane_key_of(e);

	return e->udp->common->lanes ? lane_exists(e->udp, &key) : !lb_udp_inbox_is_empty(e->udp);
}

bool lb_udp_lanes_are_used(const struct lb_udp *u)
{
	for (uint32_t i = 0; u->common->lanes && i < LOCKS; i++) {
		struct lane_part *part = lane_part_of(u, i);
		LB_UDP_LOCKED(&part->lock);

		if (part->count)
			return true;
	}
	return false;
}

int lb_udp_lanes_new(struct lb_udp_common *common)
{
	common->lanes = calloc(1, sizeof(*common->lanes));
	for (uint32_t i = 0; common->lanes && i < LOCKS; i++)
		common->lanes->parts[i].lock = LB_UDP_LOCK_INIT;
	return common->lanes ? 0 : -ENOMEM;
}

void lb_udp_lanes_free(struct lb_udp_common *common)
{
	free(LB_TAKE_PTR(common->lanes));
}
