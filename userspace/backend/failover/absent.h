/* SPDX-License-Identifier: MIT */
/*
 * An address of a host name often leaves DNS while its server restarts. If lbctl has drained,
 * disabled or weighed that very address, the override must still hold when it returns. So its
 * backend is kept among those that have left the pool. After LB_ABSENT_MS the address may well
 * belong to another server, and is forgotten. The thread that watches the backends.
 */
#ifndef LB_FAILOVER_ABSENT_H
#define LB_FAILOVER_ABSENT_H

#include "backend/pool.h"

#define LB_ABSENT_MS 3600000u

/* The bits of lb_backend.out that lbctl sets. */
#define LB_BACKEND_OVERRIDDEN (LB_BACKEND_DRAINS | LB_BACKEND_DISABLED)

/* Whether <b> has left its pool, while its entry is still configured. */
static inline bool lb_backend_is_absent(const struct lb_backend *b)
{
	return b->out & LB_BACKEND_LEFT && !lb_list_empty(&b->entry->node);
}

/* Whether <b> has another weight than its entry. */
static inline bool lb_backend_has_own_weight(const struct lb_backend *b)
{
	return b->whole_weight != lb_backend_whole_weight(b, b->entry->whole_weight);
}

/* Begins or ends the keeping of <b>, as it needs now. The caller has a reference to <b>. */
void lb_absent_review(struct lb_backend *b);
/* Does so for all backends that have left <pool>. With <retired>, it keeps none. */
void lb_absent_review_all(struct lb_pool *pool, bool retired);

#endif
