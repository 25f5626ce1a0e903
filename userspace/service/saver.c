/* SPDX-License-Identifier: MIT */
/* See saver.h. */
#include "service/saver.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "loop/thread.h"

/* Changes within this time share one write, as when a host with many backends fails. */
#define GATHER_MS 20u
/* Least time after a save that has failed. */
#define AGAIN_MS 1000u

struct lb_saver {
	bool (*save)(void *arg);
	void *arg;
	struct lb_thread thread;
	struct lb_timer timer;
	uint64_t paid_ms; /* see lb_saver_book() */
	bool due;         /* atomic: a save was asked for, and has not begun */
};

uint64_t lb_saver_book(uint64_t *paid_ms, uint64_t now_ms)
{
	uint64_t credit_ms = now_ms + (uint64_t)LB_SAVER_BURST * LB_SAVER_PERIOD_MS;

	*paid_ms = MAX(*paid_ms, now_ms) + LB_SAVER_PERIOD_MS;
	return *paid_ms > credit_ms ? *paid_ms - credit_ms : 0;
}

static void saver_schedule(struct lb_saver *s, uint64_t least_ms)
{
	uint64_t ms;

	if (s->timer.armed)
		return;
	ms = lb_saver_book(&s->paid_ms, lb_clock_ms());
	lb_timer_start(s->thread.loop, &s->timer, MAX(ms, least_ms));
}

static void saver_on_time(struct lb_timer *t)
{
	struct lb_saver *s = lb_container_of(t, struct lb_saver, timer);

	if (!__atomic_exchange_n(&s->due, false, __ATOMIC_SEQ_CST) || s->save(s->arg))
		return;
	__atomic_store_n(&s->due, true, __ATOMIC_SEQ_CST);
	saver_schedule(s, AGAIN_MS);
}

static void saver_on_asked(void *arg)
{
	saver_schedule(arg, GATHER_MS);
}

void lb_saver_ask(struct lb_saver *s)
{
	/* If no message can be posted, the next change tries again. */
	if (!__atomic_exchange_n(&s->due, true, __ATOMIC_SEQ_CST) &&
	    lb_loop_post(s->thread.loop, saver_on_asked, s))
		__atomic_store_n(&s->due, false, __ATOMIC_SEQ_CST);
}

int lb_saver_new(struct lb_saver **ret, bool (*save)(void *arg), void *arg)
{
	LB_AUTO_FREE struct lb_saver *s = calloc(1, sizeof(*s));
	int err = s ? lb_loop_new(&s->thread.loop) : -ENOMEM;

	if (err)
		return err;
	s->save = save;
	s->arg = arg;
	lb_timer_init(&s->timer, saver_on_time);
	*ret = LB_TAKE_PTR(s);
	return 0;
}

int lb_saver_start(struct lb_saver *s)
{
	return lb_thread_start(&s->thread, s->thread.loop, "saver");
}

void lb_saver_wait(struct lb_saver *s)
{
	lb_thread_pause(&s->thread);
	lb_thread_resume(&s->thread);
}

bool lb_saver_stop(struct lb_saver *s)
{
	lb_thread_stop(&s->thread);
	return __atomic_load_n(&s->due, __ATOMIC_SEQ_CST);
}

void lb_saver_free(struct lb_saver **ps)
{
	LB_AUTO_FREE struct lb_saver *s = LB_TAKE_PTR(*ps);

	if (s)
		lb_loop_free(s->thread.loop);
}
