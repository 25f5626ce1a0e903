/* SPDX-License-Identifier: MIT */
/* A pool of backends with its selection, for tests of balance/select.h. Include after cmocka.h. */
#ifndef LB_UNIT_BALANCE_FIXTURE_H
#define LB_UNIT_BALANCE_FIXTURE_H

#include <pthread.h>
#include <stdio.h>
#include <string.h>

#include "backend/balance/select.h"
#include "base/hash.h"

#define BACKENDS_MAX 1000

struct fixture {
	struct lb_backend backends[BACKENDS_MAX];
	struct lb_backend *set[BACKENDS_MAX];
	struct lb_backend_config configs[BACKENDS_MAX];
	char names[BACKENDS_MAX][32];
	struct lb_pool pool;
	struct lb_select *select;
	uint32_t got[BACKENDS_MAX];
};

static struct fixture fx;

static inline void fill(const uint32_t *weights, uint32_t n)
{
	memset(&fx, 0, sizeof(fx));
	fx.pool = (struct lb_pool){.backends = fx.set, .count = n};
	pthread_mutex_init(&fx.pool.lock, NULL);
	lb_list_init(&fx.pool.left);
	for (uint32_t i = 0; i < n; i++) {
		snprintf(fx.names[i], sizeof(fx.names[i]), "10.0.%u.%u:80", i / 250, i % 250);
		fx.configs[i].addr = fx.names[i];
		fx.backends[i] = (struct lb_backend){
			.config = &fx.configs[i],
			.pool = &fx.pool,
			.id = i + 1,
			.identity = lb_hash(fx.names[i], strlen(fx.names[i])),
			.index = i,
			.holders = 1,
			.weight = weights ? weights[i] : 1,
			.out = !weights || weights[i] ? 0 : LB_BACKEND_DRAINS,
		};
		lb_list_init(&fx.backends[i].node);
		fx.set[i] = &fx.backends[i];
	}
}

static inline void setup(const uint32_t *weights, uint32_t n, enum lb_balance balance)
{
	fill(weights, n);
	assert_int_equal(lb_select_new(&fx.select, &fx.pool, balance), 0);
}

static inline void note(uint32_t backend, bool up)
{
	assert_int_equal(lb_select_mark(fx.select, &fx.backends[backend], LB_BACKEND_DOWN, !up), 0);
}

static const struct lb_select_ask nobody;

static inline struct lb_backend *take(void)
{
	return lb_select_take(fx.select, &nobody, NULL);
}

#endif
