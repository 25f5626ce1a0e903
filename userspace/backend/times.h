/* SPDX-License-Identifier: MIT */
/*
 * The times that are measured for each backend. Connect times and times to the first byte also have
 * histograms: the upper bounds of their buckets are in microseconds.
 */
#ifndef LB_BACKEND_TIMES_H
#define LB_BACKEND_TIMES_H

#include <stdint.h>

/* The times of which a backend has a recent mean: see recent.h. */
enum lb_backend_time {
	LB_TIME_CONNECT_US,
	LB_TIME_FIRST_BYTE_US,
	LB_TIME_DURATION_MS,
	LB_TIME_CHECK_US,
	LB_TIME_MAX_
};

/* Their keys in JSON, for views and for the next daemon. */
extern const char *const lb_backend_time_keys[LB_TIME_MAX_];

/* Numbers of bounds. One more bucket counts the values above the last bound. */
#define LB_CONNECT_BUCKETS    10
#define LB_FIRST_BYTE_BUCKETS 12
extern const uint64_t lb_connect_bounds_us[LB_CONNECT_BUCKETS];
extern const uint64_t lb_first_byte_bounds_us[LB_FIRST_BYTE_BUCKETS];

/* Returns the index of the bucket for <value>; <count> if it is above all <bounds>. */
static inline unsigned int lb_bucket_of(const uint64_t *bounds, unsigned int count, uint64_t value)
{
	unsigned int i = 0;

	while (i < count && value > bounds[i])
		i++;
	return i;
}

#endif
