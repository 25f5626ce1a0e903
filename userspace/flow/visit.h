/* SPDX-License-Identifier: MIT */
/*
 * The flow iterator visits every open flow of all workers once. Each flow is visited in its
 * worker's thread, a slice in each event-loop iteration: no byte waits longer than for one slice.
 * Grafted flows come last, so no session can become a graft without a visit. A session that became
 * a graft after its visit is visited twice, with the same flow id. UDP flows follow the sessions of
 * their worker.
 */
#ifndef LB_FLOW_FLOW_ITER_H
#define LB_FLOW_FLOW_ITER_H

#include "tcp/session/env.h"

struct lb_flow_iter;
struct lb_udp_entry;

/* The flow that is being visited. */
struct lb_flow_iter_flow {
	struct lb_flow_env *env;
	struct lb_session *session; /* NULL: a UDP flow, or else a graft */
	struct lb_udp_entry *udp;
	uint32_t entry; /* a graft's number in env->flow_table */
};

struct lb_flow_iter_opts {
	/*
	 * Visits a flow, which it may close. Workers call it in their threads, several of them at
	 * the same time. Returns the cost of the visit: 1 when it only looked, more when it asked
	 * the kernel (LB_FLOW_ITER_PRICE_OF_ASKING).
	 */
	unsigned int (*visit)(void *arg, const struct lb_flow_iter_flow *f);
	/*
	 * Called once, in a worker's thread, when all flows are visited. The iterator must outlive
	 * the call.
	 */
	void (*done)(void *arg);
	void *arg;
};

/* Limit of a slice: the sum of what visit() returns. */
#define LB_FLOW_ITER_SLICE 1024u
/* Cost of a flow whose sockets are asked for their state: 64 such flows make a slice. */
#define LB_FLOW_ITER_PRICE_OF_ASKING 16u

/*
 * Begins to visit. <envs> belong to <count> running workers; the first one has the flow table. They
 * are borrowed until the end. Returns 0 or -ENOMEM. After -ENOMEM, *ret NULL means that no function
 * will be called. Otherwise all flows but those of some workers are visited, and done() is called.
 * Any thread.
 */
int lb_flow_iter_start(struct lb_flow_iter **ret, struct lb_flow_env *const *envs, uint32_t count,
		       const struct lb_flow_iter_opts *opts);
/*
 * Waits until all flows are visited, then frees the iterator. Does nothing if *iter is NULL. Not
 * from a worker's thread.
 */
void lb_flow_iter_free(struct lb_flow_iter **iter);

#endif
