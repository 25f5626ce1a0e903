/* SPDX-License-Identifier: MIT */
/*
 * Resets all connections of a backend that gets no new ones (`on_down`, `on_up`). The daemon cannot
 * end a connection of the path `nat` before its handshake is complete. So it keeps an eye on the
 * backend while there are such connections, and resets them when they are established.
 *
 * Only for the thread that watches the backends (backends.h).
 */
#ifndef LB_FAILOVER_RESETS_H
#define LB_FAILOVER_RESETS_H

#include "backend/pool.h"
#include "flow/visit.h"
#include "loop/loop.h"

struct lb_resets;

/* All pointers are borrowed. Returns 0 or -ENOMEM. */
int lb_resets_new(struct lb_resets **ret, struct lb_loop *loop,
		  const struct lb_flow_stores *stores);
/* Call this when the loop does not run any more, before the pools are freed. NULL is fine. */
void lb_resets_free(struct lb_resets **resets);

/* Resets the connections of <b>. <connecting>: also those that the daemon is still establishing. */
void lb_resets_cut(struct lb_resets *resets, struct lb_backend *b, bool connecting,
		   enum lb_reason reason);

#endif
