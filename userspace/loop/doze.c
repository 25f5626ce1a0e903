/* SPDX-License-Identifier: MIT */
/* See doze.h. */
#include "loop/doze.h"

void lb_doze_begin(struct lb_doze *d, struct lb_loop *loop, struct lb_timer *timer)
{
	if (!d->loop)
		*d = (struct lb_doze){loop, timer};
	lb_timer_start(loop, timer, LB_DOZE_MS);
	__atomic_store_n(&d->dozes, true, __ATOMIC_SEQ_CST);
}

static void doze_on_wake(void *arg)
{
	struct lb_doze *d = arg;

	if (d->timer->armed)
		lb_timer_start(d->loop, d->timer, 0);
}

void lb_doze_wake(struct lb_doze *d)
{
	/* Without memory for the message, the timer finds the work when it fires by itself. */
	if (__atomic_load_n(&d->dozes, __ATOMIC_SEQ_CST) &&
	    __atomic_exchange_n(&d->dozes, false, __ATOMIC_SEQ_CST))
		(void)lb_loop_post(d->loop, doze_on_wake, d);
}
