/* SPDX-License-Identifier: MIT */
/* A client gets the same backend whenever it connects, on every node. See maglev.h. */
#include <errno.h>
#include <stdlib.h>

#include "backend/balance/maglev.h"
#include "backend/balance/method.h"
#include "backend/identity.h"
#include "base/cleanup.h"
#include "base/hash.h"

static int source_hash_build(void **table, const struct lb_balance_set *set,
			     const uint32_t *weights)
{
	LB_AUTO_FREE uint64_t *identities = calloc(set->count + 1, sizeof(*identities));
	struct lb_maglev *m = NULL;
	int err;

	if (!identities)
		return -ENOMEM;
	for (uint32_t i = 0; i < set->count; i++)
		identities[i] = lb_identity_hashed(set->backends[i]);
	err = lb_select_maglev_new(&m, identities, weights, set->count);
	*table = m;
	return err;
}

/* Later attempts look at other slots of the table, which are as good as random. */
static struct lb_backend *source_hash_next(const void *table, struct lb_balance_state *state,
					   uint64_t source, uint32_t attempt)
{
	const uint64_t other[2] = {source, attempt};
	uint64_t hash = attempt ? lb_hash(other, sizeof(other)) : source;

	return lb_balance_at(state, lb_select_maglev_pick(table, hash));
}

static const uint32_t *source_hash_picks(const void *table, uint32_t *count)
{
	return lb_select_maglev_slots(table, count);
}

const struct lb_balance_ops lb_balance_source_hash = {
	.build = source_hash_build,
	.next = source_hash_next,
	.picks = source_hash_picks,
	LB_BALANCE_IN_KERNEL(LB_NAT_BY_CLIENT),
	.attempts = LB_NAT_HASH_ATTEMPTS,
	.fallback = LB_BALANCE_BY_CLIENT,
};
