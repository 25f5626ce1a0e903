/* SPDX-License-Identifier: MIT */
/*
 * See slots.h. Two pairs must never get the same slot. A flow takes the lock twice in its life.
 * Finding a pair takes no lock, because only the worker that owns a slot writes the slot's pair.
 */
#include "tcp/sockets/sockmap/slots.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>

#include "base/cleanup.h"

/* A slot that was never used is zero, so that its page costs no memory. */
struct slot {
	uint32_t owner; /* atomic: the worker plus 1; 0: the slot is free */
	struct lb_pair *pair;
};

struct lb_sockmap_slots {
	uint32_t count;
	struct slot *slots;
	pthread_mutex_t lock;
	/* <lock> protects the free slots. */
	uint32_t used;       /* atomic: reports read it without the lock */
	uint32_t free_count; /* the slots from <used> + <free_count> on were never taken */
	uint32_t *free;      /* a stack of the slots that were given back */
};

int lb_sockmap_slots_new(struct lb_sockmap_slots **ret, uint32_t count)
{
	LB_AUTO(lb_sockmap_slots_free)
	struct lb_sockmap_slots *s = calloc(1, sizeof(*s));

	if (!s)
		return -ENOMEM;
	pthread_mutex_init(&s->lock, NULL);
	s->free = calloc(count + 1, sizeof(*s->free));
	s->slots = calloc(count + 1, sizeof(*s->slots));
	if (!s->free || !s->slots)
		return -ENOMEM;
	s->count = count;
	*ret = LB_TAKE_PTR(s);
	return 0;
}

void lb_sockmap_slots_free(struct lb_sockmap_slots **ps)
{
	struct lb_sockmap_slots *s = *ps;

	if (!s)
		return;
	*ps = NULL;
	pthread_mutex_destroy(&s->lock);
	free(s->free);
	free(s->slots);
	free(s);
}

int lb_sockmap_slots_take(struct lb_sockmap_slots *s, uint32_t worker, struct lb_pair *p,
			  uint32_t *index)
{
	uint32_t number;

	pthread_mutex_lock(&s->lock);
	/* New numbers come last, so that the used part of the kernel's tables stays compact. */
	number = s->free_count ? s->free[--s->free_count] : s->used;
	if (number < s->count)
		__atomic_store_n(&s->used, s->used + 1, __ATOMIC_RELAXED);
	pthread_mutex_unlock(&s->lock);
	if (number == s->count)
		return -ENOSPC;
	s->slots[number].pair = p;
	__atomic_store_n(&s->slots[number].owner, worker + 1, __ATOMIC_RELAXED);
	*index = number * 2;
	return 0;
}

void lb_sockmap_slots_put(struct lb_sockmap_slots *s, uint32_t index)
{
	uint32_t number = index / 2;

	s->slots[number].pair = NULL;
	__atomic_store_n(&s->slots[number].owner, 0, __ATOMIC_RELAXED);
	pthread_mutex_lock(&s->lock);
	s->free[s->free_count++] = number;
	__atomic_store_n(&s->used, s->used - 1, __ATOMIC_RELAXED);
	pthread_mutex_unlock(&s->lock);
}

uint32_t lb_sockmap_slots_used(const struct lb_sockmap_slots *s)
{
	return __atomic_load_n(&s->used, __ATOMIC_RELAXED);
}

uint32_t lb_sockmap_slots_count(const struct lb_sockmap_slots *s)
{
	return s->count;
}

struct lb_pair *lb_sockmap_slots_pair(const struct lb_sockmap_slots *s, uint32_t worker,
				      uint32_t index)
{
	uint32_t number = index / 2;

	if (number >= s->count ||
	    __atomic_load_n(&s->slots[number].owner, __ATOMIC_RELAXED) != worker + 1)
		return NULL;
	return s->slots[number].pair;
}
