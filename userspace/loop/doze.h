/* SPDX-License-Identifier: MIT */
/*
 * Lets a regular timer doze while it has no work. It then fires only every LB_DOZE_MS, until some
 * thread wakes it. To miss no work, both sides keep an order:
 *
 *	the timer's thread                      a thread that brings work
 *	lb_doze_begin()                         publishes the work
 *	looks for work once more,               lb_doze_wake()
 *	and calls lb_doze_wake() if it finds some
 */
#ifndef LB_LOOP_DOZE_H
#define LB_LOOP_DOZE_H

#include "loop/loop.h"

#define LB_DOZE_MS 10000u

/* All zero: the timer is awake. It must live as long as its loop runs. */
struct lb_doze {
	struct lb_loop *loop;
	struct lb_timer *timer;
	bool dozes; /* atomic */
};

/* Starts <timer> for LB_DOZE_MS. In the thread of <loop>. */
void lb_doze_begin(struct lb_doze *d, struct lb_loop *loop, struct lb_timer *timer);
/* Forgets the timer, which may then be freed. Where lb_doze_begin() may be called. */
void lb_doze_end(struct lb_doze *d);
/* Lets a dozing timer fire at once. Any thread. */
void lb_doze_wake(struct lb_doze *d);

#endif
