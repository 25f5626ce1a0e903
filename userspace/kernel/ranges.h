/* SPDX-License-Identifier: MIT */
/* Loads and attaches the program for wide ranges of ports (lb/ranges.h). One thread at a time. */
#ifndef LB_KERNEL_RANGES_H
#define LB_KERNEL_RANGES_H

#include <stddef.h>

#include <lb/ranges.h>

struct lb_ranges;

struct lb_ranges_plan {
	struct lb_range ranges[LB_RANGES_MAX];
	int listeners[LB_RANGES_MAX]; /* borrowed: a socket at the first port of each range */
	size_t count;
};

/* Loads and tests the program. Returns 0, or -errno with the reason in <detail>. */
int lb_ranges_open(struct lb_ranges **ret, const struct lb_ranges_plan *plan, char *detail,
		   size_t size);
/* Adds or removes a gap. Any thread. Returns 0 or -errno. */
int lb_ranges_set_gap(const struct lb_ranges *r, const struct lb_range_gap *gap, bool on);
/*
 * The listeners get the clients of their ranges from now on, unless a program that was attached
 * earlier takes them. Returns 0 or -errno.
 */
int lb_ranges_attach(struct lb_ranges *r);
/* Detaches the program, as the end of the process does. Does nothing for NULL inside. */
void lb_ranges_close(struct lb_ranges **r);

#endif
