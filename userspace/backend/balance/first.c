/* SPDX-License-Identifier: MIT */
/*
 * Fills the first backend up to its connection limit, then the next, in the order of the
 * configuration. So the last backends stay idle while the load is low. Weights have no effect.
 */
#include <errno.h>
#include <stdlib.h>

#include "backend/balance/method.h"

/* The table is the index of the first backend in service. If that is full, <fallback> decides. */
static int first_build(void **table, const struct lb_balance_set *set, const uint32_t *weights)
{
	uint32_t *first = malloc(sizeof(*first)), i = 0;

	if (!first)
		return -ENOMEM;
	while (i < set->count && !weights[i])
		i++;
	*first = i < set->count ? i : LB_SELECT_NONE;
	*table = first;
	return 0;
}

static struct lb_backend *first_next(const void *table, struct lb_balance_state *state,
				     uint64_t source, uint32_t attempt)
{
	return lb_balance_at(state, *(const uint32_t *)table);
}

const struct lb_balance_ops lb_balance_first = {
	.build = first_build,
	.next = first_next,
	LB_BALANCE_IN_KERNEL(LB_NAT_BY_ORDER),
	.fallback = LB_BALANCE_BY_ORDER,
};
