/* SPDX-License-Identifier: MIT */
/* A binary heap of timers. A timer cannot be cancelled. */
#include <math.h>

#include "load.h"

#define TIMERS_MAX 65536

static struct timer {
	double due;
	void *owner;
} heap[1 + TIMERS_MAX]; /* the root is at index 1 */
static unsigned int count;

bool timers_add(double due, void *owner)
{
	unsigned int at;

	if (count == TIMERS_MAX)
		return false;
	for (at = ++count; at > 1 && heap[at / 2].due > due; at /= 2)
		heap[at] = heap[at / 2];
	heap[at] = (struct timer){due, owner};
	return true;
}

double timers_next(void)
{
	return count ? heap[1].due : HUGE_VAL;
}

void *timers_take(void)
{
	void *owner = heap[1].owner;
	unsigned int at = 1;
	struct timer last;

	if (!count || heap[1].due > now())
		return NULL;
	last = heap[count--];
	for (unsigned int child = 2; child <= count; at = child, child *= 2) {
		if (child < count && heap[child + 1].due < heap[child].due)
			child++;
		if (heap[child].due >= last.due)
			break;
		heap[at] = heap[child];
	}
	heap[at] = last;
	return owner;
}
