/* SPDX-License-Identifier: MIT */
/* See doze.h. */
#include "loop/doze.h"

void lb_doze_begin(struct lb_doze *d, struct lb_loop *loop, struct lb_timer *timer)
{
	/* Other threads may be reading it. */
	if (d->loop != loop)
		d->loop = loop;
	d->timer = timer;
	lb_timer_start(loop, timer, LB_DOZE_MS);
	__atomic_store_n(&d->dozes, true, __ATOMIC_SEQ_CST);
}

void lb_doze_end(struct lb_doze *d)
{
	__atomic_store_n(&d->dozes, false, __ATOMIC_SEQ_CST);
	d->timer = NULL;
}

static void doze_on_wake(void *arg)
{
	struct lb_doze *d = arg;

	if (d->timer)
		lb_timer_start(d->loop, d->timer, 0);
}

void lb_doze_wake(struct lb_doze *d)
{
	/* Without memory for the message, the timer finds the work when it fires by itself. */
	if (__atomic_load_n(&d->dozes, __ATOMIC_SEQ_CST) &&
	    __atomic_exchange_n(&d->dozes, false, __ATOMIC_SEQ_CST))
		(void)lb_loop_post(d->loop, doze_on_wake, d);
}
