/* SPDX-License-Identifier: MIT */
/*
 * The mean of recent values, such as the connect times of a backend. Values are collected in
 * periods of LB_RECENT_PERIOD_MS, and the mean covers the current period and the one before. Only a
 * new value begins a period, so the last mean stays while no values come.
 *
 * Any thread may call these functions; none takes a lock. A struct of zeros has no values.
 */
#ifndef LB_BACKEND_RECENT_H
#define LB_BACKEND_RECENT_H

#include <stdbool.h>
#include <stdint.h>

#define LB_RECENT_PERIOD_MS 5000u

/* The members belong to recent.c, and are atomic. */
struct lb_recent {
	uint64_t until_ms;         /* when the current period ends */
	uint64_t current, earlier; /* the two periods, each with its mean and its count */
};

/* Adds <value> at <now_ms> of lb_clock_ms(). */
void lb_recent_add(struct lb_recent *r, uint64_t value, uint64_t now_ms);
/* Writes the mean, rounded, to *ret. False: there has been no value. */
bool lb_recent_mean(const struct lb_recent *r, uint64_t *ret);
/* Lets <r> show the <mean> of an earlier daemon, unless it has values of its own. */
void lb_recent_inherit(struct lb_recent *r, uint64_t mean);

#endif
