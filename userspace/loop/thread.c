/* SPDX-License-Identifier: MIT */
/* See thread.h. A pause lies outside lb_loop_run(), so no fetched event outlives its watch. */
#include "loop/thread.h"

#include <stdio.h>
#include <string.h>

#include "base/log.h"

static void *thread_run(void *arg)
{
	struct lb_thread *t = arg;
	uint64_t pauses = 0;
	int err;

	pthread_setname_np(pthread_self(), t->name);
	if (t->enter)
		t->enter(t);
	while (!(err = lb_loop_run(t->loop)) && t->depth) {
		lb_complete(&t->paused);
		lb_completion_wait(&t->resumed, ++pauses);
	}
	if (err)
		lb_err("%s: the event loop failed: %s", t->name, strerror(-err));
	t->ended = true;
	lb_complete(&t->paused); /* a pause may be waiting already */
	return NULL;
}

int lb_thread_start(struct lb_thread *t, struct lb_loop *loop, const char *name)
{
	int err;

	t->loop = loop;
	t->ended = false;
	t->pauses = 0;
	t->paused = LB_COMPLETION_INIT;
	t->resumed = LB_COMPLETION_INIT;
	snprintf(t->name, sizeof(t->name), "%s", name);
	err = -pthread_create(&t->id, NULL, thread_run, t);
	t->runs = !err;
	return err;
}

void lb_thread_join(struct lb_thread *t)
{
	if (t->runs)
		pthread_join(t->id, NULL);
	t->runs = false;
}

void lb_thread_stop(struct lb_thread *t)
{
	if (t->runs)
		lb_loop_stop(t->loop);
	lb_thread_join(t);
}

void lb_thread_pause(struct lb_thread *t)
{
	if (!t->runs || t->depth++ || t->ended)
		return;
	lb_loop_stop(t->loop);
	lb_completion_wait(&t->paused, ++t->pauses);
}

void lb_thread_resume(struct lb_thread *t)
{
	if (t->runs && !--t->depth)
		lb_complete(&t->resumed);
}
