/* SPDX-License-Identifier: MIT */
/* See recent.h. Every connection comes here, so a value costs one atomic write at most times. */
#include "backend/recent.h"

/*
 * A period takes no more values than this. They are enough for a mean, a float still adds them up
 * well, and a busy backend's further connections only read.
 */
#define VALUES_MAX 65536u

/* A period fits into one word, so a reader never sees a sum with the wrong count. */
union period {
	struct {
		float sum;
		uint32_t count;
	};
	uint64_t word;
};

static union period recent_load(const uint64_t *word)
{
	return (union period){.word = __atomic_load_n(word, __ATOMIC_RELAXED)};
}

/* Begins a period with <value> if the current one is over. False: it is not, or no longer. */
static bool recent_begin_period(struct lb_recent *r, uint64_t value, uint64_t now_ms)
{
	const union period first = {.sum = (float)value, .count = 1};
	uint64_t until_ms = __atomic_load_n(&r->until_ms, __ATOMIC_RELAXED), ended;

	if (now_ms < until_ms ||
	    !__atomic_compare_exchange_n(&r->until_ms, &until_ms, now_ms + LB_RECENT_PERIOD_MS,
					 false, __ATOMIC_RELAXED, __ATOMIC_RELAXED))
		return false;
	ended = __atomic_exchange_n(&r->current, first.word, __ATOMIC_RELAXED);
	/* After a long pause, the period that has ended says nothing about the present. */
	__atomic_store_n(&r->earlier, now_ms < until_ms + LB_RECENT_PERIOD_MS ? ended : 0,
			 __ATOMIC_RELAXED);
	return true;
}

void lb_recent_add(struct lb_recent *r, uint64_t value, uint64_t now_ms)
{
	union period was, is;

	if (recent_begin_period(r, value, now_ms))
		return;
	was = recent_load(&r->current);
	if (was.count >= VALUES_MAX)
		return;
	is = (union period){.sum = was.sum + (float)value, .count = was.count + 1};
	/* If another thread adds a value at this very moment, the mean does without this one. */
	(void)__atomic_compare_exchange_n(&r->current, &was.word, is.word, false, __ATOMIC_RELAXED,
					  __ATOMIC_RELAXED);
}

bool lb_recent_mean(const struct lb_recent *r, uint64_t *ret)
{
	const union period current = recent_load(&r->current), earlier = recent_load(&r->earlier);
	uint32_t count = current.count + earlier.count;
	double mean;

	if (!count)
		return false;
	mean = ((double)current.sum + earlier.sum) / count + 0.5;
	*ret = mean < (double)INT64_MAX ? (uint64_t)mean : INT64_MAX;
	return true;
}

void lb_recent_inherit(struct lb_recent *r, uint64_t mean)
{
	const union period inherited = {.sum = (float)mean, .count = 1};

	/* The first value begins a period, and replaces this mean. */
	if (!__atomic_load_n(&r->until_ms, __ATOMIC_RELAXED))
		__atomic_store_n(&r->earlier, inherited.word, __ATOMIC_RELAXED);
}
