/* SPDX-License-Identifier: MIT */
/*
 * Places in the table of picks. A rule whose number of picks changes first gets a new place,
 * and then changes to it in one step. Programs may still read the old place for a moment, so it is
 * not given out again at once. Not for several threads at a time.
 */
#ifndef LB_KERNEL_NAT_PICKS_H
#define LB_KERNEL_NAT_PICKS_H

#include <stddef.h>
#include <stdint.h>

/* All zero: every place is free. */
struct lb_nat_places {
	struct lb_nat_place {
		uint32_t at, count;
		/* When the place is free, by the caller's clock; 0: it is in use. */
		uint64_t free_ms;
	} * all; /* sorted, they do not overlap */
	size_t count;
};

/*
 * Finds a place for <count> picks. Returns 0 with *at; -ENOSPC: there is none below <room>;
 * -ENOMEM.
 */
int lb_nat_places_take(struct lb_nat_places *p, uint32_t count, uint32_t room, uint64_t now_ms,
		       uint32_t *at);
/* The place that begins at <at> is free from <free_ms> on. Does nothing if there is none. */
void lb_nat_places_leave(struct lb_nat_places *p, uint32_t at, uint64_t free_ms);
void lb_nat_places_fini(struct lb_nat_places *p);

#endif
