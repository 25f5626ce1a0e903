/* SPDX-License-Identifier: MIT */
/* See maglev.h. */
#include "backend/balance/maglev.h"

#include <errno.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include "backend/balance/method.h"
#include "base/cleanup.h"
#include "base/hash.h"

/* A hundred slots and more for each backend keep the shares within one percent. */
#define SLOTS_FEW  65537u
#define SLOTS_MANY 655373u
#define MANY       655u

struct lb_maglev {
	uint32_t slots;
	bool empty;
	uint32_t backend[]; /* by slot */
};

/* The slots that a backend prefers, in order: <at>, then always <skip> further. */
struct wish {
	uint64_t id;
	uint32_t index;
	uint32_t at, skip;
	uint64_t taken; /* number of slots that the backend has */
};

/* The search spends its time here, so this does without a division. */
static uint32_t maglev_step(const struct lb_maglev *m, const struct wish *w, uint32_t slot)
{
	slot += w->skip;
	return slot < m->slots ? slot : slot - m->slots;
}

/* Returns the next free slot that <w> prefers. The caller makes sure that one is free. */
static uint32_t maglev_claim(struct lb_maglev *m, struct wish *w)
{
	uint32_t slot = w->at;

	while (m->backend[slot] != LB_SELECT_NONE)
		slot = maglev_step(m, w, slot);
	w->at = maglev_step(m, w, slot);
	return slot;
}

/*
 * When two backends want the same slot, the first one in a round gets it. Sorting by id makes the
 * result independent of the order in lb.yaml.
 */
static int maglev_by_id(const void *a, const void *b)
{
	const struct wish *x = a, *y = b;

	if (x->id != y->id)
		return x->id < y->id ? -1 : 1;
	return x->index < y->index ? -1 : 1;
}

/*
 * Fills the table in rounds. Backends with the largest weight take a slot in every round, lighter
 * ones in some of them.
 */
static void maglev_fill(struct lb_maglev *m, struct wish *wishes, const uint32_t *weights, size_t n,
			uint32_t heaviest)
{
	uint32_t left = m->slots;

	for (uint64_t turn = 1; left; turn++) {
		for (size_t i = 0; i < n && left; i++) {
			struct wish *w = &wishes[i];
			uint32_t weight = weights[w->index];

			if (!weight || turn * weight < (w->taken + 1) * heaviest)
				continue;
			w->taken++;
			m->backend[maglev_claim(m, w)] = w->index;
			left--;
		}
	}
}

int lb_select_maglev_new(struct lb_maglev **ret, const uint64_t *ids, const uint32_t *weights,
			 size_t n)
{
	uint32_t slots = n > MANY ? SLOTS_MANY : SLOTS_FEW, heaviest = 0;
	LB_AUTO_FREE struct wish *wishes = calloc(n + 1, sizeof(*wishes));
	LB_AUTO_FREE struct lb_maglev *m = malloc(sizeof(*m) + slots * sizeof(m->backend[0]));

	if (!wishes || !m)
		return -ENOMEM;
	m->slots = slots;
	memset(m->backend, 0xff, slots * sizeof(m->backend[0]));
	for (size_t i = 0; i < n; i++) {
		wishes[i].id = ids[i];
		wishes[i].index = (uint32_t)i;
		wishes[i].at = (uint32_t)(lb_hash_mix(ids[i]) % slots);
		wishes[i].skip = (uint32_t)(lb_hash_mix(ids[i] + 1) % (slots - 1)) + 1;
		if (weights[i] > heaviest)
			heaviest = weights[i];
	}
	qsort(wishes, n, sizeof(*wishes), maglev_by_id);
	m->empty = !heaviest;
	if (heaviest)
		maglev_fill(m, wishes, weights, n, heaviest);
	*ret = LB_TAKE_PTR(m);
	return 0;
}

const uint32_t *lb_select_maglev_slots(const struct lb_maglev *m, uint32_t *count)
{
	*count = m->empty ? 0 : m->slots;
	return m->backend;
}

uint32_t lb_select_maglev_pick(const struct lb_maglev *m, uint64_t hash)
{
	return m->empty ? LB_SELECT_NONE : m->backend[hash % m->slots];
}
