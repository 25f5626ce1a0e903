/* SPDX-License-Identifier: MIT */
/*
 * The one way in which a thread waits for work of other threads. A completion counts the pieces of
 * work that are done. It needs no memory and no cleanup, and cannot fail.
 *
 * For work that ends within one callback of a loop, lb_loop_call() does all of this.
 */
#ifndef LB_LOOP_COMPLETION_H
#define LB_LOOP_COMPLETION_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

/* The members belong to completion.c. */
struct lb_completion {
	pthread_mutex_t lock;
	pthread_cond_t changed;
	uint64_t count;
};

#define LB_COMPLETION_INIT \
	((struct lb_completion){PTHREAD_MUTEX_INITIALIZER, PTHREAD_COND_INITIALIZER, 0})

/* Counts a piece of work as done. The waiting thread may free <c> before this has returned. */
void lb_complete(struct lb_completion *c);
/* Waits until <count> pieces are done, since LB_COMPLETION_INIT. One thread at a time. */
void lb_completion_wait(struct lb_completion *c, uint64_t count);
/* The same for at most <ms>. Returns false when the time was up first. */
bool lb_completion_wait_ms(struct lb_completion *c, uint64_t count, uint32_t ms);

#endif
