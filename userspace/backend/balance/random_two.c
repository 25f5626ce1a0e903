/* SPDX-License-Identifier: MIT */
/*
 * The less busy one of two different backends that are drawn at random by weight. Several load
 * balancers that do not know of each other still spread their connections evenly.
 */
#include <errno.h>
#include <stdlib.h>

#include "backend/balance/method.h"
#include "base/gcd.h"
#include "base/hash.h"

#define NUMBERS_MAX (1u << 24)

/* Each backend in service owns as many numbers as its weight says, one after the other. */
struct random_two {
	uint32_t count;    /* of all numbers */
	uint32_t *backend; /* the owner of each number, as an index of the set */
	struct range {
		uint32_t from, count;
	} own[]; /* the numbers of each backend of the set */
};

static int random_two_build(void **table, const struct lb_balance_set *set, const uint32_t *weights)
{
	struct random_two *t;
	uint64_t sum = 0, divisor = 0;

	for (uint32_t i = 0; i < set->count; i++) {
		sum += weights[i];
		divisor = lb_gcd(weights[i], divisor);
	}
	if (divisor)
		sum /= divisor;
	if (sum > NUMBERS_MAX)
		return -E2BIG;
	t = malloc(sizeof(*t) + set->count * sizeof(t->own[0]) + sum * sizeof(t->backend[0]));
	if (!t)
		return -ENOMEM;
	t->backend = (uint32_t *)&t->own[set->count];
	t->count = 0;
	for (uint32_t i = 0; i < set->count; i++) {
		t->own[i].from = t->count;
		t->own[i].count = divisor ? (uint32_t)(weights[i] / divisor) : 0;
		for (uint32_t n = 0; n < t->own[i].count; n++)
			t->backend[t->count++] = i;
	}
	*table = t;
	return 0;
}

static struct lb_backend *random_two_next(const void *table, struct lb_balance_state *state,
					  uint64_t source, uint32_t attempt)
{
	const struct random_two *t = table;
	struct lb_backend *a, *b;
	struct range own;
	uint64_t number;

	if (!t->count)
		return NULL;
	number = t->backend[lb_random_next(&state->random) % t->count];
	a = state->backends[number];
	own = t->own[number];
	if (own.count == t->count)
		return a;
	/* The second draw leaves out the numbers of the first backend. */
	number = lb_random_next(&state->random) % (t->count - own.count);
	b = state->backends[t->backend[number < own.from ? number : number + own.count]];
	return lb_balance_less_busy(b, a) ? b : a;
}

static const uint32_t *random_two_picks(const void *table, uint32_t *count)
{
	const struct random_two *t = table;

	*count = t->count;
	return t->backend;
}

const struct lb_balance_ops lb_balance_random_two = {
	.build = random_two_build,
	.next = random_two_next,
	.picks = random_two_picks,
	LB_BALANCE_IN_KERNEL(LB_NAT_BY_TWO),
	.fallback = LB_BALANCE_BY_LOAD,
};
