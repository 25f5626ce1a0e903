/* SPDX-License-Identifier: MIT */
/*
 * Arrays that grow. Such an array is a pointer, NULL at first, and a count. It needs no capacity,
 * because it doubles whenever the count is a power of two. So its memory must come from here alone.
 * The count may fall at any time, and free(3) releases the array.
 */
#ifndef LB_BASE_ARRAY_H
#define LB_BASE_ARRAY_H

#include <errno.h>
#include <stdlib.h>

/* Returns <all> with space for one more item, or NULL if <all> has to stay as it is. */
static inline void *lb_array_grown(void *all, size_t count, size_t item_bytes)
{
	return count & (count - 1) ? all : reallocarray(all, count ? count * 2 : 1, item_bytes);
}

/* Makes space for all[count]; the items may move. Returns 0, or -ENOMEM with nothing changed. */
#define LB_ARRAY_GROW(all, count)                                            \
	__extension__({                                                      \
		void *lb_grown = lb_array_grown(all, count, sizeof(*(all))); \
		lb_grown ? ((all) = lb_grown, 0) : -ENOMEM;                  \
	})

/* The same, and then stores <item> there and counts it. */
#define LB_ARRAY_APPEND(all, count, item) \
	(LB_ARRAY_GROW(all, count) ?: ((all)[(count)++] = (item), 0))

#endif
