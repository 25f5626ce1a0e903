/* SPDX-License-Identifier: MIT */
/*
 * Collects snapshots of all flows that a request selects. Every worker visits its own flows and
 * writes the snapshots to memory of its own, so no worker waits for another.
 */
#ifndef LB_ADMIN_COLLECT_H
#define LB_ADMIN_COLLECT_H

#include "admin/job.h"
#include "flow/snapshot.h"

struct lb_collection;

/* True when the request selects <f>, by id, rule, backend, client and forwarding path. */
bool lb_admin_is_wanted(const struct lb_admin_request *r, const struct lb_flow_snapshot *f);

/*
 * Starts to collect. The job is away meanwhile, and <next> is called when all workers are done.
 * <legs>: also read TCP_INFO and queue lengths from the sockets. Returns 0 or -ENOMEM. This
 * function and those below are for the admin thread.
 */
int lb_admin_collect(struct lb_collection **ret, struct lb_admin_job *job, bool legs,
		     void (*next)(struct lb_admin_job *job));
/*
 * Returns the snapshots sorted by flow id, each flow once. *missing is the number of flows that
 * could not be stored. *ret is an array of pointers that is freed with the collection. Returns 0 or
 * -ENOMEM. Call it when the job is back.
 */
int lb_collection_flows(struct lb_collection *c, struct lb_flow_snapshot ***ret, size_t *count,
			uint64_t *missing);
/* lb_admin_flow_details() of the flow that the request names by its id, borrowed; or NULL. */
json_t *lb_collection_details(const struct lb_collection *c);
/* Call it when the job is back, or has never left. *c may be NULL. */
void lb_collection_free(struct lb_collection **c);

#endif
