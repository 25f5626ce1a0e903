/* SPDX-License-Identifier: MIT */
/* See reserved.h. A reservation is 1 + the index of its counter. */
#include "udp/copy/reserved.h"

#include <lb/flow.h>

#include "udp/copy/record.h"

#define COUNTERS (1u << 20)

/* Both members are atomic. */
static struct {
	uint32_t all;
	uint16_t counters[COUNTERS];
} reserved;

static uint32_t reserved_index_of(const struct lb_udp_key *key)
{
	return lb_udp_hash(key, 0) % COUNTERS;
}

static void reserved_count(uint32_t reservation, int step)
{
	if (!reservation)
		return;
	__atomic_fetch_add(&reserved.counters[reservation - 1], step, __ATOMIC_RELAXED);
	__atomic_fetch_add(&reserved.all, step, __ATOMIC_RELAXED);
}

uint32_t lb_udp_reserve(uint32_t old, const struct lb_copy *copy)
{
	struct lb_udp_record r;
	uint32_t fresh = 0;

	if (copy && !lb_udp_record_read(copy, &r))
		fresh = 1 + reserved_index_of(&r.key[LB_LEG_BACKEND]);
	/* In this order, a port that stays reserved is never free in between. */
	reserved_count(fresh, 1);
	reserved_count(old, -1);
	return fresh;
}

bool lb_udp_is_reserved(const struct lb_udp_key *key)
{
	return __atomic_load_n(&reserved.all, __ATOMIC_RELAXED) &&
	       __atomic_load_n(&reserved.counters[reserved_index_of(key)], __ATOMIC_RELAXED);
}
