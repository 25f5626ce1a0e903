/* SPDX-License-Identifier: MIT */
/* See detour.h. */
#include "tcp/table/check/detour.h"

#include "tcp/table/entries.h"

/* A sender that has waited for 3 seconds sends again within this time. */
#define WAIT_MS 4000u
/* The answer to that packet has this long. */
#define ANSWER_MS 500u
/* The first detour. Each is four times as long as the one before, up to half an hour. */
#define FIRST_MS  8000u
#define COUNT_MAX 5u

static bool detour_is_on(const struct lb_graft *g)
{
	return LB_GRAFT_READ(g->leg[LB_LEG_BACKEND].flags) & LB_GRAFT_AT_TC;
}

static uint32_t detour_ms(uint64_t ns)
{
	return (uint32_t)(ns / 1000000);
}

static uint32_t detour_payload(const struct lb_graft *g)
{
	return LB_GRAFT_READ(g->leg[0].came.payload) + LB_GRAFT_READ(g->leg[1].came.payload);
}

bool lb_graft_detour_begin(struct lb_graft *g, struct lb_graft_detour *d, uint64_t now_ns)
{
	if (detour_is_on(g))
		return false;
	__atomic_fetch_or(&g->leg[LB_LEG_BACKEND].flags, LB_GRAFT_AT_TC, __ATOMIC_RELAXED);
	*d = (struct lb_graft_detour){detour_ms(now_ns), detour_payload(g),
				      d->count + (d->count < COUNT_MAX)};
	return true;
}

bool lb_graft_detour_is_young(const struct lb_graft *g, struct lb_graft_detour *d, uint64_t now_ns)
{
	if (!d->count || d->tested)
		return false;
	d->tested = detour_ms(now_ns) - d->since_ms >= WAIT_MS + ANSWER_MS ||
		    (detour_payload(g) != d->payload &&
		     now_ns >= lb_graft_last_packet_ns(g) + ANSWER_MS * 1000000ull);
	return !d->tested;
}

/* A detour that an earlier daemon has begun ends at once. */
void lb_graft_detour_expire(struct lb_graft *g, const struct lb_graft_detour *d, uint64_t now_ns)
{
	if (detour_is_on(g) &&
	    (!d->count || detour_ms(now_ns) - d->since_ms >= FIRST_MS << 2 * (d->count - 1)))
		__atomic_fetch_and(&g->leg[LB_LEG_BACKEND].flags, ~(uint32_t)LB_GRAFT_AT_TC,
				   __ATOMIC_RELAXED);
}
