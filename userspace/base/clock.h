/* SPDX-License-Identifier: MIT */
/* The clocks. Pure code never calls these: it takes `now` as an argument. */
#ifndef LB_BASE_CLOCK_H
#define LB_BASE_CLOCK_H

#include <stdint.h>
#include <time.h>

/* How far this process's CLOCK_MONOTONIC is ahead of the kernel's, in a time namespace. */
extern int64_t lb_clock_offset_ns;

/* Finds that offset. Call this before the first look at the clock, and before threads start. */
void lb_clock_follow_kernel(void);

/* The kernel's CLOCK_MONOTONIC, which the BPF programs read too. */
static inline uint64_t lb_clock_ns(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (uint64_t)ts.tv_sec * 1000000000ull + (uint64_t)ts.tv_nsec -
	       (uint64_t)lb_clock_offset_ns;
}

static inline uint64_t lb_clock_ms(void)
{
	return lb_clock_ns() / 1000000ull;
}

/* The real time since 1970, for what has to keep its meaning after a reboot. It may jump. */
static inline uint64_t lb_clock_real_ms(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (uint64_t)ts.tv_sec * 1000 + (uint64_t)ts.tv_nsec / 1000000;
}

#endif
