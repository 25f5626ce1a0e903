/* SPDX-License-Identifier: MIT */
/*
 * The queue of a rule: clients that wait because every backend is full. Clients take turns, and
 * each client's own connections are served in the order in which they came. So a client that opens
 * hundreds of connections delays the others by one connection in each round, not by hundreds.
 *
 *   OUT --lb_select_wait()--> QUEUED --a backend is free---> GRANTED --lb_select_dequeue()--> OUT
 *                               |                                                            ^
 *                               +----------------- lb_select_dequeue(): gives up --------------+
 *
 * The cost of an operation does not depend on the number of waiters.
 *
 * This file knows no descriptor, session or clock. The rule's lock (select.c) protects a queue.
 */
#ifndef LB_BALANCE_QUEUE_H
#define LB_BALANCE_QUEUE_H

#include <pthread.h>

#include "backend/balance/select.h"
#include "base/list.h"

enum lb_waiter_state { LB_WAITER_OUT = 0, LB_WAITER_QUEUED, LB_WAITER_GRANTED };

/*
 * The waiters of one worker that were granted a backend. Any thread may add one. <notify> is called
 * when a waiter comes to an empty queue. The caller holds locks, so <notify> may only wake the
 * worker.
 */
struct lb_wakeup_queue {
	pthread_mutex_t lock;
	struct lb_list granted; /* struct lb_waiter */
	void (*notify)(struct lb_wakeup_queue *wakeups);
};

/*
 * A connection that waits; zero is OUT. The first waiter of each client stands in the queue for its
 * client and holds the list of the client's other waiters.
 */
struct lb_waiter {
	/*
	 * QUEUED: in queue->clients if it is its client's first waiter, else in the first one's
	 * <others>. GRANTED: in wakeups->granted.
	 */
	struct lb_list node;
	struct lb_list others;    /* only of a client's first waiter */
	struct lb_list same_hash; /* only of a client's first waiter: in queue->by_hash */
	bool is_first;
	bool has_place; /* it has waited in an earlier daemon, so a full queue takes it too */
	struct lb_select_ask ask;
	uint64_t client; /* lb_client_hash() */
	struct lb_wakeup_queue *wakeups;
	struct lb_backend *backend; /* GRANTED: the backend that the waiter gets */
	enum lb_waiter_state state;
};

struct lb_select_queue {
	struct lb_list clients; /* the first waiter of each client, in the order of their turns */
	/* the first waiters by a hash of their client; NULL: no client has waited yet */
	struct lb_list *by_hash;
	uint32_t count; /* number of waiters; any thread may read it, relaxed */
};

void lb_select_queue_init(struct lb_select_queue *q);
/* The queue must be empty. */
void lb_select_queue_fini(struct lb_select_queue *q);
/* Returns 0, or -ENOMEM, which only the first waiter of a queue can get. */
int lb_select_queue_add(struct lb_select_queue *q, struct lb_waiter *w);
/* <w> gives up. Its client keeps its turn for the next waiter. */
void lb_select_queue_remove(struct lb_select_queue *q, struct lb_waiter *w);
/* <w> is served and leaves the queue. The next turn of its client comes after all other clients. */
void lb_select_queue_serve(struct lb_select_queue *q, struct lb_waiter *w);
/* Returns the waiter after <w>, or the first one if <w> is NULL. NULL: there is none. */
struct lb_waiter *lb_select_queue_next(const struct lb_select_queue *q, const struct lb_waiter *w);

void lb_wakeup_queue_init(struct lb_wakeup_queue *wakeups,
			  void (*notify)(struct lb_wakeup_queue *wakeups));
void lb_wakeup_queue_fini(struct lb_wakeup_queue *wakeups);
/* Takes the next waiter, which stays GRANTED. NULL: there is none. Worker's thread only. */
struct lb_waiter *lb_wakeup_queue_next(struct lb_wakeup_queue *wakeups);
/* Hands up to LB_WAKEUP_SLICE waiters to <fn>. If more may be left, it calls <notify> again. */
#define LB_WAKEUP_SLICE 128u
void lb_wakeup_queue_serve(struct lb_wakeup_queue *wakeups, void (*fn)(struct lb_waiter *w));
void lb_wakeup_queue_add(struct lb_wakeup_queue *wakeups, struct lb_waiter *w);
/* Does nothing if lb_wakeup_queue_next() has returned <w> already. */
void lb_wakeup_queue_remove(struct lb_wakeup_queue *wakeups, struct lb_waiter *w);

#endif
