/* SPDX-License-Identifier: MIT */
/* See tried.h. */
#include "backend/balance/tried.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

static int tried_grow(struct lb_tried *t)
{
	uint32_t capacity = 2 * t->count;
	uint64_t *many = reallocarray(t->many, capacity, sizeof(*many));

	if (!many)
		return -ENOMEM;
	if (!t->many)
		memcpy(many, t->few, sizeof(t->few));
	t->many = many;
	t->capacity = capacity;
	return 0;
}

int lb_tried_add(struct lb_tried *t, uint64_t id)
{
	uint64_t *ids;
	size_t at;

	if (lb_tried_has(lb_tried_ids(t), t->count, id))
		return 0;
	if (t->count >= LB_TRIED_FEW && t->count >= t->capacity && tried_grow(t))
		return -ENOMEM;
	ids = t->many ? t->many : t->few;
	at = lb_tried_rank(ids, t->count, id);
	memmove(ids + at + 1, ids + at, (t->count - at) * sizeof(*ids));
	ids[at] = id;
	t->count++;
	return 0;
}

void lb_tried_clear(struct lb_tried *t)
{
	free(t->many);
	t->many = NULL;
	t->count = t->capacity = 0;
}
