/* SPDX-License-Identifier: MIT */
/* See absent.h. To keep a backend is to hold a reference to it. */
#include "backend/failover/absent.h"

#include "base/clock.h"

static void absent_let_go(struct lb_backend *b)
{
	if (!b->kept_until_ms)
		return;
	b->kept_until_ms = 0;
	lb_pool_put(&b);
}

void lb_absent_review(struct lb_backend *b)
{
	bool differs =
		(b->out & LB_BACKEND_OVERRIDDEN) != b->entry->out || lb_backend_has_own_weight(b);

	if (!differs || !lb_backend_is_absent(b))
		absent_let_go(b);
	else if (!b->kept_until_ms)
		lb_pool_hold(b)->kept_until_ms = lb_clock_ms() + LB_ABSENT_MS;
}

void lb_absent_review_all(struct lb_pool *pool, bool retired)
{
	struct lb_backend **all = NULL;
	uint32_t count = 0;

	if (lb_pool_snapshot_left(pool, &all, &count))
		return;
	for (uint32_t i = 0; i < count; i++) {
		if (retired || all[i]->kept_until_ms <= lb_clock_ms())
			absent_let_go(all[i]);
		else
			lb_absent_review(all[i]);
	}
	lb_pool_snapshot_free(&all, count);
}
