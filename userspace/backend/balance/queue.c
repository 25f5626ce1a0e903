/* SPDX-License-Identifier: MIT */
/* See queue.h. */
#include "backend/balance/queue.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "base/hash.h"

/* Number of lists in <by_hash>. Each has 16 clients when 65535 clients wait. */
#define QUEUE_LISTS 4096u

static struct lb_waiter *queue_waiter_of(struct lb_list *node)
{
	return lb_container_of(node, struct lb_waiter, node);
}

static struct lb_list *queue_list_of(const struct lb_select_queue *q, uint64_t client)
{
	return &q->by_hash[lb_hash_mix(client) % QUEUE_LISTS];
}

/* The client's first waiter, NULL when the client has none. */
static struct lb_waiter *queue_find(const struct lb_select_queue *q, uint64_t client)
{
	lb_list_for_each (node, queue_list_of(q, client)) {
		struct lb_waiter *w = lb_container_of(node, struct lb_waiter, same_hash);

		if (w->client == client)
			return w;
	}
	return NULL;
}

void lb_select_queue_init(struct lb_select_queue *q)
{
	lb_list_init(&q->clients);
	q->by_hash = NULL;
	q->count = 0;
}

void lb_select_queue_fini(struct lb_select_queue *q)
{
	free(q->by_hash);
	q->by_hash = NULL;
}

static int queue_make_lists(struct lb_select_queue *q)
{
	q->by_hash = calloc(QUEUE_LISTS, sizeof(*q->by_hash));
	if (!q->by_hash)
		return -ENOMEM;
	for (uint32_t i = 0; i < QUEUE_LISTS; i++)
		lb_list_init(&q->by_hash[i]);
	return 0;
}

static void queue_count(struct lb_select_queue *q, uint32_t count)
{
	__atomic_store_n(&q->count, count, __ATOMIC_RELAXED);
}

int lb_select_queue_add(struct lb_select_queue *q, struct lb_waiter *w)
{
	struct lb_waiter *first;
	int err = q->by_hash ? 0 : queue_make_lists(q);

	if (err)
		return err;
	first = queue_find(q, w->client);
	w->is_first = !first;
	lb_list_init(&w->others);
	lb_list_init(&w->same_hash);
	lb_list_append(first ? &first->others : &q->clients, &w->node);
	if (!first)
		lb_list_append(queue_list_of(q, w->client), &w->same_hash);
	queue_count(q, q->count + 1);
	return 0;
}

/* The second waiter of the client takes the place of <w>, the first one, in both lists. */
static void queue_succeed(struct lb_waiter *w)
{
	struct lb_waiter *next = queue_waiter_of(w->others.next);

	lb_list_remove(&next->node);
	next->is_first = true;
	lb_list_splice(&next->others, &w->others);
	/* Appending to the list that begins with <w> inserts right before <w>. */
	lb_list_append(&w->node, &next->node);
	lb_list_append(&w->same_hash, &next->same_hash);
}

void lb_select_queue_remove(struct lb_select_queue *q, struct lb_waiter *w)
{
	if (w->is_first && !lb_list_empty(&w->others))
		queue_succeed(w);
	lb_list_remove(&w->node);
	lb_list_remove(&w->same_hash);
	queue_count(q, q->count - 1);
}

void lb_select_queue_serve(struct lb_select_queue *q, struct lb_waiter *w)
{
	struct lb_waiter *first;

	lb_select_queue_remove(q, w);
	first = queue_find(q, w->client);
	if (!first)
		return;
	lb_list_remove(&first->node);
	lb_list_append(&q->clients, &first->node);
}

struct lb_waiter *lb_select_queue_next(const struct lb_select_queue *q, const struct lb_waiter *w)
{
	struct lb_list *node = q->clients.next;

	if (w) {
		const struct lb_waiter *first = w->is_first ? w : queue_find(q, w->client);

		node = w->is_first ? w->others.next : w->node.next;
		if (node == &first->others)
			node = first->node.next;
	}
	return node == &q->clients ? NULL : queue_waiter_of(node);
}

void lb_wakeup_queue_init(struct lb_wakeup_queue *wakeups,
			  void (*notify)(struct lb_wakeup_queue *wakeups))
{
	pthread_mutex_init(&wakeups->lock, NULL);
	lb_list_init(&wakeups->granted);
	wakeups->notify = notify;
}

void lb_wakeup_queue_fini(struct lb_wakeup_queue *wakeups)
{
	pthread_mutex_destroy(&wakeups->lock);
}

struct lb_waiter *lb_wakeup_queue_next(struct lb_wakeup_queue *wakeups)
{
	struct lb_waiter *w = NULL;

	pthread_mutex_lock(&wakeups->lock);
	if (!lb_list_empty(&wakeups->granted)) {
		w = queue_waiter_of(wakeups->granted.next);
		lb_list_remove(&w->node);
	}
	pthread_mutex_unlock(&wakeups->lock);
	return w;
}

void lb_wakeup_queue_serve(struct lb_wakeup_queue *wakeups, void (*fn)(struct lb_waiter *w))
{
	for (unsigned int i = 0; i < LB_WAKEUP_SLICE; i++) {
		struct lb_waiter *w = lb_wakeup_queue_next(wakeups);

		if (!w)
			return;
		fn(w);
	}
	/* No other thread notifies while the queue has waiters. */
	wakeups->notify(wakeups);
}

void lb_wakeup_queue_add(struct lb_wakeup_queue *wakeups, struct lb_waiter *w)
{
	bool first;

	pthread_mutex_lock(&wakeups->lock);
	first = lb_list_empty(&wakeups->granted);
	lb_list_append(&wakeups->granted, &w->node);
	pthread_mutex_unlock(&wakeups->lock);
	if (first)
		wakeups->notify(wakeups);
}

void lb_wakeup_queue_remove(struct lb_wakeup_queue *wakeups, struct lb_waiter *w)
{
	pthread_mutex_lock(&wakeups->lock);
	lb_list_remove(&w->node);
	pthread_mutex_unlock(&wakeups->lock);
}
