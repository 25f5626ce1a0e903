/* SPDX-License-Identifier: MIT */
/* The locks of what the shards share. Each is held for a moment only. */
#ifndef LB_UDP_LOCK_H
#define LB_UDP_LOCK_H

#include <pthread.h>

#include "base/cleanup.h"

/* A thread that finds it locked spins for a while, because to sleep would take longer. */
#define LB_UDP_LOCK_INIT ((pthread_mutex_t)PTHREAD_ADAPTIVE_MUTEX_INITIALIZER_NP)

static inline pthread_mutex_t *lb_udp_lock_take(pthread_mutex_t *lock)
{
	pthread_mutex_lock(lock);
	return lock;
}

static inline void lb_udp_lock_give(pthread_mutex_t **lock)
{
	pthread_mutex_unlock(*lock);
}

/* Holds <lock> until the end of the block. */
#define LB_UDP_LOCKED(lock)       \
	LB_AUTO(lb_udp_lock_give) \
	__attribute__((unused)) pthread_mutex_t *locked_ = lb_udp_lock_take(lock)

#endif
