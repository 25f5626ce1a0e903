/* SPDX-License-Identifier: MIT */
/*
 * The backends that a connection has tried, by their ids. The ids are sorted, so that a search
 * among thousands of backends stays cheap. The first few need no allocation. One thread at a time.
 */
#ifndef LB_BALANCE_TRIED_H
#define LB_BALANCE_TRIED_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LB_TRIED_FEW 8u

/* All zero: none. */
struct lb_tried {
	uint64_t few[LB_TRIED_FEW];
	uint64_t *many; /* owned; replaces <few> once that was too small */
	uint32_t count;
	uint32_t capacity; /* of <many> */
};

/* Adds <id> unless it is there. Returns 0 or -ENOMEM. */
int lb_tried_add(struct lb_tried *t, uint64_t id);
/* Forgets all ids, and frees their memory. */
void lb_tried_clear(struct lb_tried *t);

/* The t->count ids in ascending order. They are valid until <t> changes. */
static inline const uint64_t *lb_tried_ids(const struct lb_tried *t)
{
	return t->many ? t->many : t->few;
}

/* Returns how many of the <count> ascending <ids> are lower than <id>. */
static inline size_t lb_tried_rank(const uint64_t *ids, size_t count, uint64_t id)
{
	size_t low = 0, high = count;

	while (low < high) {
		size_t middle = low + (high - low) / 2;

		if (ids[middle] < id)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

static inline bool lb_tried_has(const uint64_t *ids, size_t count, uint64_t id)
{
	size_t at = lb_tried_rank(ids, count, id);

	return at < count && ids[at] == id;
}

#endif
