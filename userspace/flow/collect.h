/* SPDX-License-Identifier: MIT */
/*
 * Collects the counters of a worker, with every byte that its open flows have moved so far. The
 * worker visits its flows for this, a slice in each event-loop iteration. So no flow waits for a
 * scrape of the metrics, however many flows there are.
 */
#ifndef LB_FLOW_COLLECT_H
#define LB_FLOW_COLLECT_H

#include <stddef.h>

#include "flow/store.h"

/*
 * Adds the counters of the first <count> rules of <account> to <sums>. It waits for its
 * worker, so workers must not call it; any other thread may. When the worker makes no progress for
 * a second, its counters are added as they stand: bytes that the kernel has forwarded since the
 * last collection are then missing. Returns 0 or -ENOMEM.
 */
int lb_collect(const struct lb_flow_stores *stores, struct lb_account *account,
	       struct lb_counters *sums, size_t count);

#endif
