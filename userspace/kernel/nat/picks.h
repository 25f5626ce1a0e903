/* SPDX-License-Identifier: MIT */
/*
 * Ranges in the table of picks. A rule whose number of picks changes first gets a new range,
 * and then changes to it in one step. Programs may still read the old range for a moment, so it is
 * not given out again at once. Not for several threads at a time.
 */
#ifndef LB_KERNEL_NAT_PICKS_H
#define LB_KERNEL_NAT_PICKS_H

#include <stddef.h>
#include <stdint.h>

/* All zero: every range is free. */
struct lb_nat_ranges {
	struct lb_nat_range {
		uint32_t at, count;
		/* When the range is free, by the caller's clock; 0: it is in use. */
		uint64_t free_ms;
	} * all; /* sorted, they do not overlap */
	size_t count;
};

/*
 * Finds a range for <count> picks. Returns 0 with *at; -ENOSPC: there is none below <room>;
 * -ENOMEM.
 */
int lb_nat_ranges_take(struct lb_nat_ranges *p, uint32_t count, uint32_t room, uint64_t now_ms,
		       uint32_t *at);
/* The range that begins at <at> is free from <free_ms> on. Does nothing if there is none. */
void lb_nat_ranges_release(struct lb_nat_ranges *p, uint32_t at, uint64_t free_ms);
void lb_nat_ranges_fini(struct lb_nat_ranges *p);

#endif
