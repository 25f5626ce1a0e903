/* SPDX-License-Identifier: MIT */
/*
 * Has the stores work for the replicator, each in its worker's thread and a slice in each
 * event-loop iteration. The results go into the inbox. The cluster's thread calls these functions.
 */
#ifndef LB_COPIES_WORK_H
#define LB_COPIES_WORK_H

#include "cluster/copies/inbox.h"
#include "flow/visit.h"

/* All members belong to work.c. */
struct lb_copy_work {
	const struct lb_flow_stores *stores;
	struct lb_copy_inbox *inbox;
	bool is_halted; /* atomic */
	/* By the index of the store. */
	struct lb_copy_jobs {
		struct lb_copy_work *work;
		struct lb_copy_queue queue;
		struct lb_task task;
	} jobs[LB_FLOW_STORES_MAX];
	/* The stores of each kind, among the first <known> ones. */
	uint32_t known;
	struct lb_copy_stores {
		uint32_t count;
		uint16_t indexes[LB_FLOW_STORES_MAX];
	} kinds[LB_COPY_KINDS];
	pthread_mutex_t lock; /* protects <visit>; no worker takes it */
	struct lb_flow_visit visit;
	struct lb_copy_event *visited;
};

/* <w> is all zero. Returns 0 or -ENOMEM; lb_copy_work_fini() follows in either case. */
int lb_copy_work_init(struct lb_copy_work *w, const struct lb_flow_stores *stores,
		      struct lb_copy_inbox *inbox);
/* After the workers have ended. */
void lb_copy_work_fini(struct lb_copy_work *w);

/* Whether a store can inherit copies of <kind>. */
bool lb_copy_work_takes(struct lb_copy_work *w, enum lb_copy_kind kind);
/* Takes over the job <e>, for the stores of <kind>. */
void lb_copy_work_begin(struct lb_copy_work *w, enum lb_copy_kind kind, struct lb_copy_event *e);
/* Has all flows put. Pass its LB_COPY_EVENT_VISITED to the second function, instead of free(). */
void lb_copy_work_visit(struct lb_copy_work *w);
void lb_copy_work_visited(struct lb_copy_work *w, struct lb_copy_event *e);
/* Any thread but the workers. Waits for a visit, and keeps all later work from the stores. */
void lb_copy_work_halt(struct lb_copy_work *w);

#endif
