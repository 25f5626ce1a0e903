/* SPDX-License-Identifier: MIT */
/*
 * A named thread that runs an event loop. It has the capabilities and the Landlock rules of the
 * thread that starts it. One other thread at a time calls these functions.
 */
#ifndef LB_LOOP_THREAD_H
#define LB_LOOP_THREAD_H

#include "loop/loop.h"

/* All zero is a thread that does not run. */
struct lb_thread {
	struct lb_loop *loop;               /* borrowed */
	void (*enter)(struct lb_thread *t); /* runs in the thread before the loop; may be NULL */
	bool runs;
	/* The other members belong to thread.c. */
	char name[16];
	pthread_t id;
	_Atomic unsigned int depth; /* calls of lb_thread_pause() that are yet to be undone */
	_Atomic bool ended;
	uint64_t pauses;
	struct lb_completion paused, resumed;
};

/* 0 or -errno. */
int lb_thread_start(struct lb_thread *t, struct lb_loop *loop, const char *name);
/* Waits until the loop has stopped itself. Does nothing when the thread does not run. */
void lb_thread_join(struct lb_thread *t);
/* Stops the loop first. */
void lb_thread_stop(struct lb_thread *t);

/*
 * Makes the thread wait between two iterations, after all earlier posts. Until lb_thread_resume()
 * the caller may use the loop, and change or free all that its callbacks use. It must not hold a
 * lock that they take. Pauses may nest, and do nothing when the thread does not run.
 */
void lb_thread_pause(struct lb_thread *t);
void lb_thread_resume(struct lb_thread *t);

#endif
