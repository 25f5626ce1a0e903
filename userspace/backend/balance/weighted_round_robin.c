/* SPDX-License-Identifier: MIT */
/* The backends take turns by weight; the shares are exact after every pick. See round_robin.h. */
#include "backend/balance/method.h"
#include "backend/balance/round_robin.h"

static int wrr_build(void **table, const struct lb_balance_set *set, const uint32_t *weights)
{
	struct lb_round_robin *rr = NULL;
	int err = lb_select_round_robin_new(&rr, weights, set->count);

	*table = rr;
	return err;
}

static struct lb_backend *wrr_next(const void *table, struct lb_balance_state *state,
				   uint64_t source, uint32_t attempt)
{
	return lb_balance_at(state, lb_select_round_robin_pick(table, state->turn));
}

static const uint32_t *wrr_picks(const void *table, uint32_t *count)
{
	*count = lb_select_round_robin_cycle(table);
	return lb_select_round_robin_picks(table);
}

const struct lb_balance_ops lb_balance_weighted_round_robin = {
	.build = wrr_build,
	.next = wrr_next,
	.picks = wrr_picks,
	LB_BALANCE_IN_KERNEL(LB_NAT_BY_TURN),
	.fallback = LB_BALANCE_BY_TURN,
	.has_own_turns = true,
};
