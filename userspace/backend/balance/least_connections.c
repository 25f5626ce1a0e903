/* SPDX-License-Identifier: MIT */
/*
 * The backend with the fewest connections for its weight: a binary heap, which is put in order
 * again whenever the count of a backend changes, so the least busy one is always on top. Among
 * equals the one whose turn by weight is earlier comes first, so that idle backends share equally.
 */
#include <errno.h>
#include <stdlib.h>

#include "backend/balance/method.h"

struct least_heap {
	uint32_t count;
	struct lb_backend *at[];
};

/*
 * Compares the numbers that least_changed() has read: those of the kernel's program change at any
 * time, which would leave the heap in disorder.
 */
static bool least_is_before(const struct lb_backend *a, const struct lb_backend *b)
{
	return lb_balance_is_less(a, a->heap_active, b, b->heap_active);
}

static int least_build(void **table, const struct lb_balance_set *set, const uint32_t *weights)
{
	struct least_heap *h = calloc(1, sizeof(*h) + set->count * sizeof(h->at[0]));

	if (!h)
		return -ENOMEM;
	for (uint32_t i = 0; i < set->count; i++)
		if (weights[i])
			h->at[h->count++] = set->backends[i];
	*table = h;
	return 0;
}

static struct lb_backend *least_next(const void *table, struct lb_balance_state *state,
				     uint64_t source, uint32_t attempt)
{
	const struct least_heap *h = table;

	return h->count ? h->at[0] : NULL;
}

static void least_put(struct least_heap *h, uint32_t i, struct lb_backend *b)
{
	h->at[i] = b;
	b->heap_at = i;
}

static void least_move_up(struct least_heap *h, uint32_t i)
{
	struct lb_backend *b = h->at[i];

	while (i && least_is_before(b, h->at[(i - 1) / 2])) {
		least_put(h, i, h->at[(i - 1) / 2]);
		i = (i - 1) / 2;
	}
	least_put(h, i, b);
}

static void least_move_down(struct least_heap *h, uint32_t i)
{
	struct lb_backend *b = h->at[i];

	for (;;) {
		uint32_t child = 2 * i + 1;

		if (child >= h->count)
			break;
		if (child + 1 < h->count && least_is_before(h->at[child + 1], h->at[child]))
			child++;
		if (!least_is_before(h->at[child], b))
			break;
		least_put(h, i, h->at[child]);
		i = child;
	}
	least_put(h, i, b);
}

static void least_order(struct least_heap *h)
{
	for (uint32_t i = 0; i < h->count; i++) {
		h->at[i]->heap_at = i;
		h->at[i]->heap_active = lb_backend_active(h->at[i]);
	}
	for (uint32_t i = h->count / 2; i-- > 0;)
		least_move_down(h, i);
}

static void least_changed(void *table, struct lb_backend *b)
{
	struct least_heap *h = table;

	if (!b) {
		least_order(h);
	} else if (b->heap_at < h->count && h->at[b->heap_at] == b) {
		uint32_t i = b->heap_at;

		b->heap_active = lb_backend_active(b);
		if (i && least_is_before(b, h->at[(i - 1) / 2]))
			least_move_up(h, i);
		else
			least_move_down(h, i);
	}
}

const struct lb_balance_ops lb_balance_least_connections = {
	.build = least_build,
	.next = least_next,
	.changed = least_changed,
	LB_BALANCE_IN_KERNEL(LB_NAT_BY_LOAD),
	.fallback = LB_BALANCE_BY_LOAD,
};
