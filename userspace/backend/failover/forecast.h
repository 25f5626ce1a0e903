/* SPDX-License-Identifier: MIT */
/*
 * Predicts when a backend's flows will have ended, from counters that it is given now and then.
 * Pure: it has no clock of its own.
 */
#ifndef LB_FAILOVER_FORECAST_H
#define LB_FAILOVER_FORECAST_H

#include <stdbool.h>
#include <stdint.h>

/* If all members are zero, nothing is known yet. */
struct lb_forecast {
	bool begun;
	uint64_t at_ms;
	/* number of flows, and of idle ones, at the last lb_forecast_feed() */
	uint64_t flows, idle;
	uint64_t bytes; /* counter of moved bytes; only its growth counts */
	double bytes_per_second, ends_per_second;
};

/* The end is not known, or never comes. */
#define LB_FORECAST_UNKNOWN UINT64_MAX

/*
 * Adds the values of <now_ms>. <bytes> must never fall. A second call in the same millisecond
 * replaces the values of the first.
 */
void lb_forecast_feed(struct lb_forecast *f, uint64_t now_ms, uint64_t flows, uint64_t idle,
		      uint64_t bytes);
/*
 * Returns in how many ms after the last lb_forecast_feed() the last flow will have ended by itself.
 * <flows> is their number now.
 */
uint64_t lb_forecast_gone_ms(const struct lb_forecast *f, uint64_t flows);

#endif
