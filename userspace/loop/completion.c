/* SPDX-License-Identifier: MIT */
/* See completion.h. lb_complete() must never touch the completion after it has unlocked it. */
#include "loop/completion.h"

#include <time.h>

void lb_complete(struct lb_completion *c)
{
	pthread_mutex_lock(&c->lock);
	c->count++;
	pthread_cond_signal(&c->changed);
	pthread_mutex_unlock(&c->lock);
}

void lb_completion_wait(struct lb_completion *c, uint64_t count)
{
	pthread_mutex_lock(&c->lock);
	while (c->count < count)
		pthread_cond_wait(&c->changed, &c->lock);
	pthread_mutex_unlock(&c->lock);
}

bool lb_completion_wait_ms(struct lb_completion *c, uint64_t count, uint32_t ms)
{
	struct timespec until;
	int err = 0;
	bool done;

	clock_gettime(CLOCK_MONOTONIC, &until);
	until.tv_nsec += (long)(ms % 1000) * 1000000;
	until.tv_sec += ms / 1000 + until.tv_nsec / 1000000000;
	until.tv_nsec %= 1000000000;
	pthread_mutex_lock(&c->lock);
	while (c->count < count && !err)
		err = pthread_cond_clockwait(&c->changed, &c->lock, CLOCK_MONOTONIC, &until);
	done = c->count >= count;
	pthread_mutex_unlock(&c->lock);
	return done;
}
