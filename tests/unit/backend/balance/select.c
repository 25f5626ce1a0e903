/* SPDX-License-Identifier: MIT */
#include "backend/balance/select.h"
#include "backend/balance/tried.h"
#include "base/cleanup.h"

#include <pthread.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "backend/balance/method.h"
#include "backend/balance/queue.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/hash.h"

#include "fixture.h"
#include "methods.h"

/* Returns whether a connection is told now that all backends are full. */
static bool finds_all_full(void)
{
	bool full;
	struct lb_backend *b = lb_select_take(fx.select, &nobody, &full);

	if (b)
		lb_select_release(fx.select, b);
	assert_false(b && full);
	return full;
}

static struct lb_backend *take_for(uint64_t client)
{
	const struct lb_select_ask ask = {.source = lb_hash(&client, 8)};

	return lb_select_take(fx.select, &ask, NULL);
}

/* Counts which backends get <n> flows, each of which ends at once. */
static void count_takes(uint32_t n)
{
	memset(fx.got, 0, sizeof(fx.got));
	for (uint32_t i = 0; i < n; i++) {
		struct lb_backend *b = take_for(i);

		fx.got[b->index]++;
		lb_select_release(fx.select, b);
	}
}

/* One bit for each of the first four backends that count_takes() has seen. */
static uint32_t used(void)
{
	uint32_t bits = 0;

	for (uint32_t i = 0; i < 4; i++)
		bits |= fx.got[i] ? 1u << i : 0;
	return bits;
}

static void draining_backends_are_never_picked(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup((const uint32_t[]){1, 0, 2}, 3, methods[m]);
		count_takes(300);
		assert_int_equal(used(), used_of(methods[m], 0x5));
		lb_select_free(&fx.select);
	}
}

static void a_retry_never_repeats_a_backend_and_ends(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup((const uint32_t[]){200, 1, 0, 3, 1}, 5, methods[m]);
		for (uint64_t round = 0; round < 500; round++) {
			struct lb_tried tried = {};
			struct lb_select_ask ask = {.source = round * 77, .tried = tried.few};
			struct lb_backend *b;

			while ((b = lb_select_take(fx.select, &ask, NULL))) {
				for (size_t i = 0; i < ask.tried_count; i++)
					assert_int_not_equal(ask.tried[i], b->id);
				assert_int_equal(lb_tried_add(&tried, b->id), 0);
				ask.tried_count++;
				lb_select_release(fx.select, b);
			}
			assert_int_equal(ask.tried_count, 4);
		}
		lb_select_free(&fx.select);
	}
}

static void no_eligible_backend_gives_none(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup((const uint32_t[]){0, 0}, 2, methods[m]);
		assert_null(take());
		assert_false(finds_all_full());
		lb_select_free(&fx.select);
	}
}

/*
 * For any weights and any set of backends that are down, the shares of the others are exact over a
 * full cycle.
 */
static void whoever_is_down_the_others_keep_exact_shares(void **state)
{
	const uint32_t weights[] = {7, 1, 3, 256, 20};

	setup(weights, 5, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	for (uint32_t up = 1; up < 32; up++) {
		uint32_t sum = 0;

		for (uint32_t i = 0; i < 5; i++) {
			note(i, up >> i & 1);
			sum += up >> i & 1 ? weights[i] : 0;
		}
		count_takes(sum);
		for (uint32_t i = 0; i < 5; i++)
			assert_in_range(fx.got[i] + 1, (up >> i & 1 ? weights[i] : 0),
					(up >> i & 1 ? weights[i] + 2 : 1));
	}
	lb_select_free(&fx.select);
}

static void backups_serve_while_nobody_else_does(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup(NULL, 4, methods[m]);
		fx.backends[2].backup = fx.backends[3].backup = true;
		note(0, true);
		assert_false(lb_select_serves_backups(fx.select));
		count_takes(100);
		assert_int_equal(fx.got[0] + fx.got[1], 100);
		for (int i = 0; i < 2; i++)
			note(i, false);
		count_takes(300);
		assert_int_equal(fx.got[2] + fx.got[3], 300);
		assert_int_equal(used(), used_of(methods[m], 0xc));
		assert_true(lb_select_serves_backups(fx.select));
		note(1, true);
		count_takes(100);
		assert_int_equal(fx.got[1], 100);
		lb_select_free(&fx.select);
	}
}

/* Whether <ask> gets the backend that it is bound to. It must get no other one. */
static bool gets_its_only_backend(const struct lb_select_ask *ask)
{
	bool full;
	struct lb_backend *b = lb_select_take(fx.select, ask, &full);

	assert_false(full);
	if (!b)
		return false;
	assert_int_equal(b->id, ask->only.id);
	lb_select_release(fx.select, b);
	return true;
}

static void a_connection_that_is_bound_gets_its_backend_or_none(void **state)
{
	struct lb_select_ask ask = {0};

	setup(NULL, 3, methods[0]);
	fx.backends[2].backup = true;
	note(0, false);
	ask.only.id = fx.backends[0].id;
	assert_false(gets_its_only_backend(&ask));
	ask.only.despite = LB_BACKEND_DOWN;
	assert_true(gets_its_only_backend(&ask));
	ask.only.id = fx.backends[2].id;
	assert_true(gets_its_only_backend(&ask));
	ask.only.leaves_backups = true;
	assert_false(gets_its_only_backend(&ask));
	note(1, false);
	assert_true(gets_its_only_backend(&ask));
	ask.only.id = 99;
	assert_false(gets_its_only_backend(&ask));
	lb_select_free(&fx.select);
}

/* Tries to take one of two normal backends that are up, or one of two backups. */
static struct lb_backend *ask_with_backups(enum lb_select_backups backups, size_t tried_count,
					   bool *full)
{
	const uint64_t tried[] = {1, 2, 3, 4};
	const struct lb_select_ask ask = {
		.tried = tried, .tried_count = tried_count, .backups = backups};
	struct lb_backend *b = lb_select_take(fx.select, &ask, full);

	if (b)
		lb_select_release(fx.select, b);
	return b;
}

static void backups_serve_no_client_that_others_have_failed_unless_it_asks_for_one(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		struct lb_backend *b;
		bool full;

		setup(NULL, 4, methods[m]);
		fx.backends[2].backup = fx.backends[3].backup = true;
		note(0, true);
		assert_null(ask_with_backups(LB_SELECT_BACKUPS_WHEN_DOWN, 2, &full));
		assert_false(full);
		assert_null(ask_with_backups(LB_SELECT_BACKUPS_WHEN_FULL, 2, &full));
		assert_false(full);
		b = ask_with_backups(LB_SELECT_BACKUPS_ONLY, 0, &full);
		assert_true(b && b->backup);
		assert_ptr_equal(ask_with_backups(LB_SELECT_BACKUPS_ONLY, 3, &full),
				 &fx.backends[3]);
		assert_null(ask_with_backups(LB_SELECT_BACKUPS_ONLY, 4, &full));
		assert_false(full);
		lb_select_free(&fx.select);
	}
}

static void backups_take_from_full_backends_only_what_cannot_wait(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		struct lb_backend *b;
		bool full;

		setup(NULL, 4, methods[m]);
		fx.backends[2].backup = fx.backends[3].backup = true;
		note(0, true);
		for (int i = 0; i < 2; i++)
			fx.backends[i].limit = fx.backends[i].active = 1;
		assert_null(ask_with_backups(LB_SELECT_BACKUPS_WHEN_DOWN, 0, &full));
		assert_true(full);
		/* The connection has already failed on one backend, and the other one is full. */
		assert_null(ask_with_backups(LB_SELECT_BACKUPS_WHEN_DOWN, 1, &full));
		assert_true(full);
		b = ask_with_backups(LB_SELECT_BACKUPS_WHEN_FULL, 0, &full);
		assert_true(b && b->backup);
		/* The backups are full, too. */
		for (int i = 2; i < 4; i++)
			fx.backends[i].limit = fx.backends[i].active = 1;
		assert_null(ask_with_backups(LB_SELECT_BACKUPS_WHEN_FULL, 0, &full));
		assert_true(full);
		assert_null(ask_with_backups(LB_SELECT_BACKUPS_ONLY, 0, &full));
		assert_true(full);
		lb_select_free(&fx.select);
	}
}

static void a_full_backend_is_passed_over_and_no_limit_exceeded(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup(NULL, 3, methods[m]);
		for (int i = 0; i < 3; i++)
			fx.backends[i].limit = 5 + (uint32_t)i;
		for (uint64_t i = 0; i < 18; i++) {
			assert_false(finds_all_full());
			assert_non_null(take_for(i));
		}
		for (uint32_t i = 0; i < 3; i++)
			assert_int_equal(fx.backends[i].active, 5 + i);
		assert_true(finds_all_full());
		assert_null(take());
		lb_select_release(fx.select, &fx.backends[1]);
		assert_ptr_equal(take(), &fx.backends[1]);
		lb_select_free(&fx.select);
	}
}

/*
 * When a backend is full, or has failed this connection, the others divide its share by their
 * weights.
 */
static void those_with_room_keep_their_shares(void **state)
{
	const uint32_t weights[] = {1, 1, 1, 5, 2};
	const uint64_t tried[] = {4};
	const struct lb_select_ask unlucky = {.tried = tried, .tried_count = 1};

	for (uint32_t full = 0; full < 5; full++) {
		uint32_t sum = 10 - weights[full];

		setup(weights, 5, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
		fx.backends[full].limit = fx.backends[full].active = 1;
		count_takes(sum * 100);
		for (uint32_t i = 0; i < 5; i++)
			assert_in_range(fx.got[i] + 2, i == full ? 2 : weights[i] * 100,
					i == full ? 2 : weights[i] * 100 + 4);
		lb_select_free(&fx.select);
	}
	setup(weights, 5, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	for (uint32_t i = 0; i < 500; i++)
		fx.got[lb_select_take(fx.select, &unlucky, NULL)->index]++;
	for (uint32_t i = 0; i < 5; i++)
		assert_in_range(fx.got[i] + 2, i == 3 ? 2 : weights[i] * 100,
				i == 3 ? 2 : weights[i] * 100 + 4);
	lb_select_free(&fx.select);
}

static void the_least_busy_for_its_weight_is_first(void **state)
{
	struct lb_backend *held[60];

	setup((const uint32_t[]){3, 2, 1}, 3, LB_BALANCE_LEAST_CONNECTIONS);
	for (int i = 0; i < 60; i++)
		held[i] = take();
	assert_int_equal(fx.backends[0].active, 30);
	assert_int_equal(fx.backends[1].active, 20);
	assert_int_equal(fx.backends[2].active, 10);
	/* A backend that has lost its flows gets the next ones. */
	for (int i = 0; i < 60; i++)
		if (held[i]->index == 1)
			lb_select_release(fx.select, held[i]);
	for (int i = 0; i < 20; i++)
		assert_int_equal(take()->index, 1);
	lb_select_free(&fx.select);
}

static void idle_backends_take_turns_by_weight(void **state)
{
	setup((const uint32_t[]){1, 1, 2, 4}, 4, LB_BALANCE_LEAST_CONNECTIONS);
	count_takes(800);
	assert_in_range(fx.got[0], 99, 101);
	assert_in_range(fx.got[1], 99, 101);
	assert_in_range(fx.got[2], 199, 201);
	assert_in_range(fx.got[3], 399, 401);
	/* A backend that returns gets no additional flows for the time when it was down. */
	note(0, false);
	count_takes(7000);
	note(0, true);
	count_takes(80);
	assert_in_range(fx.got[0], 9, 12);
	lb_select_free(&fx.select);
}

/* After any sequence of takes and releases, the pick has the fewest connections for its weight. */
static void the_least_is_the_least_after_any_history(void **state)
{
	static struct lb_backend *held[5000];
	uint32_t weights[50], count = 0, random = 1;

	for (uint32_t i = 0; i < 50; i++)
		weights[i] = 1 + i % 7;
	setup(weights, 50, LB_BALANCE_LEAST_CONNECTIONS);
	for (int step = 0; step < 20000; step++) {
		random = random * 1103515245u + 12345u;
		if (count && (random >> 16) % 5 < 2) {
			uint32_t i = (random >> 8) % count;

			lb_select_release(fx.select, held[i]);
			held[i] = held[--count];
		} else if (count < 5000) {
			struct lb_backend *b = held[count++] = take();

			for (uint32_t i = 0; i < 50; i++)
				assert_true((b->active - 1) * weights[i] <=
					    fx.backends[i].active * b->weight);
		}
	}
	lb_select_free(&fx.select);
}

static void random_two_spreads_and_prefers_the_idle(void **state)
{
	setup(NULL, 10, LB_BALANCE_RANDOM_TWO);
	for (int i = 0; i < 10000; i++)
		(void)take();
	for (int i = 0; i < 10; i++)
		assert_in_range(fx.backends[i].active, 980, 1020);
	lb_select_free(&fx.select);
}

static void random_two_never_draws_a_backend_twice(void **state)
{
	const uint32_t weights[][3] = {{1, 1, 0}, {256, 1, 0}, {1, 0, 256}, {0, 7, 5}};

	/* Of two backends, the less busy one gets every connection. */
	for (size_t i = 0; i < sizeof(weights) / sizeof(weights[0]); i++) {
		for (uint32_t idle = 0; idle < 3; idle++) {
			setup(weights[i], 3, LB_BALANCE_RANDOM_TWO);
			for (uint32_t b = 0; b < 3; b++)
				fx.backends[b].active = b == idle ? 0 : 1000000;
			count_takes(1000);
			assert_int_equal(fx.got[idle], weights[i][idle] ? 1000 : 0);
			lb_select_free(&fx.select);
		}
	}
	/* One alone gets all. */
	setup((const uint32_t[]){0, 3, 0}, 3, LB_BALANCE_RANDOM_TWO);
	count_takes(100);
	assert_int_equal(fx.got[1], 100);
	lb_select_free(&fx.select);
}

static void random_two_draws_by_weight(void **state)
{
	setup((const uint32_t[]){1, 2, 3, 4}, 4, LB_BALANCE_RANDOM_TWO);
	for (int i = 0; i < 20000; i++)
		(void)take();
	for (uint32_t i = 0; i < 4; i++)
		assert_in_range(fx.backends[i].active, 1960 * (i + 1), 2040 * (i + 1));
	lb_select_free(&fx.select);
}

static uint32_t chosen[100000];

static void a_client_keeps_its_backend_when_another_backend_goes(void **state)
{
	uint32_t moved = 0, others = 0;

	setup(NULL, 10, LB_BALANCE_SOURCE_HASH);
	for (uint64_t c = 0; c < 100000; c++) {
		chosen[c] = take_for(c)->index;
		fx.got[chosen[c]]++;
	}
	for (int i = 0; i < 10; i++)
		assert_in_range(fx.got[i], 9500, 10500);
	note(4, false);
	for (uint64_t c = 0; c < 100000; c++) {
		uint32_t now = take_for(c)->index;

		assert_int_not_equal(now, 4);
		others += chosen[c] != 4;
		moved += chosen[c] != 4 && now != chosen[c];
	}
	print_message("%.2f %% of the other nine's clients moved\n", 100.0 * moved / others);
	assert_true(moved * 50 <= others);
	/* When the backend returns, each client gets the same backend as before. */
	note(4, true);
	for (uint64_t c = 0; c < 100000; c++)
		assert_int_equal(take_for(c)->index, chosen[c]);
	lb_select_free(&fx.select);
}

static void source_hash_keeps_to_weights(void **state)
{
	setup((const uint32_t[]){1, 2, 7}, 3, LB_BALANCE_SOURCE_HASH);
	count_takes(100000);
	assert_in_range(fx.got[0], 9500, 10500);
	assert_in_range(fx.got[1], 19000, 21000);
	assert_in_range(fx.got[2], 68500, 71500);
	lb_select_free(&fx.select);
}

#define THREADS    4
#define PICKS_EACH 17500

static void *take_many(void *arg)
{
	for (int i = 0; i < PICKS_EACH; i++)
		assert_non_null(take());
	return NULL;
}

static void in_threads(void *(*fn)(void *))
{
	pthread_t threads[THREADS];

	for (int i = 0; i < THREADS; i++)
		assert_int_equal(pthread_create(&threads[i], NULL, fn, NULL), 0);
	for (int i = 0; i < THREADS; i++)
		pthread_join(threads[i], NULL);
}

static void shares_are_exact_over_all_workers_together(void **state)
{
	const enum lb_balance exact[] = {LB_BALANCE_WEIGHTED_ROUND_ROBIN,
					 LB_BALANCE_LEAST_CONNECTIONS};

	for (int m = 0; m < 2; m++) {
		setup((const uint32_t[]){5, 1, 1}, 3, exact[m]);
		in_threads(take_many);
		assert_int_equal(fx.backends[0].active, THREADS * PICKS_EACH / 7 * 5);
		assert_int_equal(fx.backends[1].active, THREADS * PICKS_EACH / 7);
		assert_int_equal(fx.backends[2].active, THREADS * PICKS_EACH / 7);
		lb_select_free(&fx.select);
	}
}

static void *storm(void *arg)
{
	for (int i = 0; i < 50000; i++) {
		bool full;
		struct lb_backend *b = lb_select_take(fx.select, &nobody, &full);

		/*
		 * Whatever the other threads do, the caller either gets the backend or is told that
		 * it is full.
		 */
		assert_true(full == !b);
		if (!b)
			continue;
		assert_true(__atomic_load_n(&b->active, __ATOMIC_RELAXED) <= 2);
		lb_select_release(fx.select, b);
	}
	return NULL;
}

static void no_storm_gets_over_a_limit(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup(NULL, 1, methods[m]);
		fx.backends[0].limit = 2;
		in_threads(storm);
		assert_int_equal(fx.backends[0].active, 0);
		lb_select_free(&fx.select);
	}
}

static bool changing;

static void *take_until_told(void *arg)
{
	/* Backend 0 is always up, so each take must succeed. */
	while (__atomic_load_n(&changing, __ATOMIC_RELAXED)) {
		struct lb_backend *b = take();

		assert_non_null(b);
		lb_select_release(fx.select, b);
	}
	return NULL;
}

static void picks_go_on_while_backends_come_and_go(void **state)
{
	pthread_t threads[THREADS];

	for (size_t m = 0; m < METHODS; m++) {
		setup(NULL, 3, methods[m]);
		changing = true;
		for (int i = 0; i < THREADS; i++)
			assert_int_equal(pthread_create(&threads[i], NULL, take_until_told, NULL),
					 0);
		for (int i = 0; i < 200; i++)
			note((uint32_t)(1 + i % 2), i / 2 % 2);
		__atomic_store_n(&changing, false, __ATOMIC_RELAXED);
		for (int i = 0; i < THREADS; i++)
			pthread_join(threads[i], NULL);
		for (int i = 0; i < 3; i++)
			assert_int_equal(fx.backends[i].active, 0);
		lb_select_free(&fx.select);
	}
}

/* --- with a program of the kernel that gives connections to the same backends ----------------- */

#define ENTRIES 4

static struct lb_nat_backend entries[ENTRIES];

/* Like setup(), and each backend shares an entry with the program. */
static void setup_nat(const uint32_t *weights, uint32_t n, enum lb_balance balance)
{
	memset(entries, 0, sizeof(entries));
	setup(weights, n, balance);
	for (uint32_t i = 0; i < n; i++)
		lb_select_set_nat(fx.select, &fx.backends[i], &entries[i]);
}

static void the_program_knows_what_a_backend_may_get(void **state)
{
	struct lb_backend *b = &fx.backends[0];

	memset(entries, 0, sizeof(entries));
	entries[0] = (struct lb_nat_backend){.used = 77, .limit = 77, .out = 77, .flows = 4};
	setup(NULL, 1, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	assert_ptr_equal(take(), b);
	assert_int_equal(lb_backend_active(b), 1);
	b->limit = 9;
	lb_select_set_nat(fx.select, b, &entries[0]);
	assert_int_equal(entries[0].used, 1);
	assert_int_equal(entries[0].limit, 9);
	assert_int_equal(entries[0].out, 0);
	assert_ptr_equal(take(), b);
	lb_select_adopt(fx.select, b);
	assert_int_equal(entries[0].used, 3);
	assert_int_equal(lb_backend_active(b), 7);
	lb_select_release(fx.select, b);
	assert_int_equal(entries[0].used, 2);
	note(0, false);
	assert_int_not_equal(entries[0].out, 0);
	note(0, true);
	assert_int_equal(entries[0].out, 0);
	lb_select_set_nat(fx.select, b, NULL);
	assert_ptr_equal(take(), b);
	assert_int_equal(entries[0].used, 2);
	assert_int_equal(lb_backend_active(b), 3);
	lb_select_free(&fx.select);
}

static void connections_of_the_program_count_towards_the_limit(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup_nat(NULL, 2, methods[m]);
		fx.backends[0].limit = fx.backends[1].limit = 3;
		entries[0].flows = 3;
		entries[1].flows = 1;
		for (uint64_t i = 0; i < 2; i++)
			assert_ptr_equal(take_for(i), &fx.backends[1]);
		assert_true(finds_all_full());
		entries[0].flows--;
		assert_ptr_equal(take(), &fx.backends[0]);
		assert_true(finds_all_full());
		lb_select_free(&fx.select);
	}
}

static void the_least_busy_is_so_with_the_connections_of_the_program(void **state)
{
	const enum lb_balance by_load[] = {LB_BALANCE_LEAST_CONNECTIONS, LB_BALANCE_RANDOM_TWO};

	for (size_t m = 0; m < 2; m++) {
		setup_nat(NULL, 3, by_load[m]);
		entries[0].flows = 1000;
		for (int i = 0; i < 600; i++)
			(void)take();
		assert_int_equal(fx.backends[0].active, 0);
		entries[0].flows = 0;
		entries[1].flows = entries[2].flows = 1000;
		for (int i = 0; i < 200; i++)
			fx.got[take()->index]++;
		/* random_two draws the first backend in two of three cases. */
		assert_in_range(fx.got[0], m ? 90 : 200, 200);
		lb_select_free(&fx.select);
	}
}

#define STEPS 200000

/* How many connections the daemon and the program really have, and may have. */
static uint32_t open_now, open_max;
static uint32_t begun_by_program; /* atomic */
static bool exceeded;             /* asserted by the main thread: the other one cannot end a test */

static void note_open(void)
{
	if (__atomic_add_fetch(&open_now, 1, __ATOMIC_SEQ_CST) > open_max)
		__atomic_store_n(&exceeded, true, __ATOMIC_RELAXED);
}

static void note_closed(void)
{
	__atomic_sub_fetch(&open_now, 1, __ATOMIC_SEQ_CST);
}

/* Begins a connection by the protocol of lb/nat.h, as the program does. */
static bool program_begins(struct lb_nat_backend *e)
{
	uint32_t flows = __atomic_add_fetch(&e->flows, 1, __ATOMIC_SEQ_CST);

	if (flows + __atomic_load_n(&e->used, __ATOMIC_SEQ_CST) <= e->limit)
		return true;
	__atomic_sub_fetch(&e->flows, 1, __ATOMIC_SEQ_CST);
	return false;
}

/* Plays the program, which begins up to two connections and ends them. */
static void *play_program(void *arg)
{
	while (__atomic_load_n(&changing, __ATOMIC_RELAXED)) {
		uint32_t held = 0;

		for (int i = 0; i < 2; i++)
			if (program_begins(&entries[0])) {
				note_open();
				held++;
			}
		__atomic_add_fetch(&begun_by_program, held, __ATOMIC_RELAXED);
		for (; held; held--) {
			note_closed();
			__atomic_sub_fetch(&entries[0].flows, 1, __ATOMIC_SEQ_CST);
		}
	}
	return NULL;
}

/* The daemon begins up to two connections and ends them. Returns how many it has begun. */
static uint32_t take_two(void)
{
	uint32_t held = 0, begun;

	for (int i = 0; i < 2; i++) {
		bool full;
		struct lb_backend *b = lb_select_take(fx.select, &nobody, &full);

		assert_true(full == !b);
		if (b) {
			note_open();
			held++;
		}
	}
	for (begun = held; held; held--) {
		note_closed();
		lb_select_release(fx.select, &fx.backends[0]);
	}
	return begun;
}

static void the_daemon_and_the_program_together_keep_to_the_limit(void **state)
{
	for (size_t m = 0; m < METHODS * 2; m++) {
		uint32_t begun = 0, steps;
		pthread_t program;

		setup_nat(NULL, 1, methods[m / 2]);
		begun_by_program = open_now = 0;
		open_max = fx.backends[0].limit = m % 2 ? 3 : 1;
		lb_select_set_nat(fx.select, &fx.backends[0], &entries[0]);
		changing = true;
		assert_int_equal(pthread_create(&program, NULL, play_program, NULL), 0);
		/* On a busy host it may take some time until the other thread runs at all. */
		for (steps = 0; steps < STEPS || !begun ||
				!__atomic_load_n(&begun_by_program, __ATOMIC_RELAXED);
		     steps += 2)
			begun += take_two();
		__atomic_store_n(&changing, false, __ATOMIC_RELAXED);
		pthread_join(program, NULL);
		print_message("limit %u: %u of %u attempts succeeded, and %u of the program\n",
			      open_max, begun, steps, begun_by_program);
		assert_false(exceeded);
		assert_int_equal(fx.backends[0].active + entries[0].used + entries[0].flows, 0);
		lb_select_free(&fx.select);
	}
}

struct follower {
	struct lb_select_observer observer;
	uint32_t calls, count;
	uint32_t weights[ENTRIES];
	uint32_t out; /* lb_nat_backend.out of the first backend during the last call */
};

static void follow(struct lb_select_observer *o, const struct lb_select_view *view)
{
	const struct lb_balance_set *set = view->set;
	const uint32_t *weights = view->weights;
	struct follower *f = lb_container_of(o, struct follower, observer);

	f->calls++;
	f->count = set->count;
	f->out = entries[0].out;
	for (uint32_t i = 0; i < set->count; i++) {
		assert_ptr_equal(set->backends[i], &fx.backends[i]);
		f->weights[i] = weights[i];
	}
}

static void assert_follows(const struct follower *f, uint32_t calls, const uint32_t *weights)
{
	assert_int_equal(f->calls, calls);
	assert_int_equal(f->count, ENTRIES);
	assert_memory_equal(f->weights, weights, sizeof(f->weights));
}

static void an_observer_learns_which_backends_serve_by_which_weight(void **state)
{
	struct follower f = {.observer.changed = follow};

	for (size_t m = 0; m < METHODS; m++) {
		f.calls = 0;
		setup_nat((const uint32_t[]){5, 0, 2, 3}, ENTRIES, methods[m]);
		fx.backends[3].backup = true;
		note(1, true); /* builds the table with the backup */
		lb_select_observe(fx.select, &f.observer);
		assert_follows(&f, 1, (const uint32_t[]){5, 0, 2, 0});
		assert_int_equal(f.out, 0);
		lb_select_weigh_only(fx.select, &fx.backends[2], 7);
		assert_int_equal(lb_select_rebalance(fx.select), 0);
		assert_follows(&f, 2, (const uint32_t[]){5, 0, 7, 0});
		lb_select_mark(fx.select, &fx.backends[0], LB_BACKEND_DRAINS, true);
		assert_follows(&f, 3, (const uint32_t[]){0, 0, 7, 0});
		assert_int_not_equal(f.out, 0);
		note(2, false);
		assert_follows(&f, 4, (const uint32_t[]){0, 0, 0, 3});
		note(3, false);
		assert_follows(&f, 5, (const uint32_t[]){0, 0, 0, 0});
		lb_select_mark(fx.select, &fx.backends[0], LB_BACKEND_DRAINS, false);
		assert_follows(&f, 6, (const uint32_t[]){5, 0, 0, 0});
		lb_select_observe(fx.select, NULL);
		note(2, true);
		assert_int_equal(f.calls, 6);
		lb_select_free(&fx.select);
	}
}

static void many_marks_share_one_table(void **state)
{
	struct follower f = {.observer.changed = follow};

	for (size_t m = 0; m < METHODS; m++) {
		f.calls = 0;
		setup_nat((const uint32_t[]){5, 4, 2, 3}, ENTRIES, methods[m]);
		lb_select_observe(fx.select, &f.observer);
		for (uint32_t i = 0; i < 3; i++)
			lb_select_mark_only(fx.select, &fx.backends[i], LB_BACKEND_DOWN, true);
		lb_select_weigh_only(fx.select, &fx.backends[3], 9);
		/* The marks hold without a table. */
		assert_true(entries[0].out && f.calls == 1 && !lb_select_is_blind(fx.select));
		count_takes(100);
		assert_int_equal(fx.got[3], 100);
		for (int i = 0; i < 2; i++)
			assert_int_equal(lb_select_rebalance(fx.select), 0);
		assert_follows(&f, 2, (const uint32_t[]){0, 0, 0, 9});
		lb_select_free(&fx.select);
	}
}

static void the_first_backend_that_returns_needs_a_table_at_once(void **state)
{
	setup(NULL, 3, LB_BALANCE_SOURCE_HASH);
	fx.backends[2].backup = true;
	for (uint32_t i = 0; i < 3; i++)
		note(i, false);
	/* The backup ends the outage, the next backend ends the backup's service. */
	for (uint32_t i = 3; i-- > 0;) {
		lb_select_mark_only(fx.select, &fx.backends[i], LB_BACKEND_DOWN, false);
		assert_int_equal(lb_select_is_blind(fx.select), i > 0);
		assert_int_equal(lb_select_rebalance(fx.select), 0);
	}
	lb_select_free(&fx.select);
}

static void ignore(struct lb_wakeup_queue *wakeups)
{
}

static void the_program_knows_that_clients_wait(void **state)
{
	struct lb_waiter waiters[3] = {};
	struct lb_wakeup_queue wakeups;
	uint8_t queued = 7, other = 7;

	lb_wakeup_queue_init(&wakeups, ignore);
	setup_nat(NULL, 1, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	fx.backends[0].limit = entries[0].flows = 1;
	lb_select_share_queue(fx.select, &queued);
	assert_int_equal(queued, 0);
	for (int i = 0; i < 3; i++) {
		waiters[i].wakeups = &wakeups;
		assert_int_equal(lb_select_wait(fx.select, &waiters[i], 3), 0);
		assert_int_equal(queued, 1);
	}
	lb_select_share_queue(fx.select, &other);
	assert_true(!queued && other == 1);
	assert_null(lb_select_dequeue(fx.select, &waiters[0]));
	assert_int_equal(other, 1);
	lb_select_look_again(fx.select);
	assert_null(lb_wakeup_queue_next(&wakeups));
	entries[0].flows = 0;
	lb_select_look_again(fx.select);
	assert_ptr_equal(lb_wakeup_queue_next(&wakeups), &waiters[1]);
	assert_ptr_equal(lb_select_dequeue(fx.select, &waiters[1]), &fx.backends[0]);
	assert_int_equal(other, 1);
	lb_select_release(fx.select, &fx.backends[0]);
	assert_int_equal(other, 0);
	assert_ptr_equal(lb_select_dequeue(fx.select, &waiters[2]), &fx.backends[0]);
	lb_select_share_queue(fx.select, NULL);
	lb_select_free(&fx.select);
	lb_wakeup_queue_fini(&wakeups);
}

/* Lets the program end its connection just when a client begins to wait. */
static uint8_t queue_flag;
static uint32_t round_begun, round_ended, last_round;
static bool told;

#define ROUNDS 20000u
/* On a busy machine each round waits for the scheduler, so fewer rounds are played. */
#define ROUNDS_MS 3000

/* Spins at first, so that the other thread is followed within nanoseconds if it runs. */
static void await(const uint32_t *round, uint32_t value)
{
	for (uint32_t i = 0; __atomic_load_n(round, __ATOMIC_ACQUIRE) != value; i++)
		if (i > 2000)
			sched_yield();
}

static void *end_connections(void *arg)
{
	for (uint32_t i = 1; i <= __atomic_load_n(&last_round, __ATOMIC_RELAXED); i++) {
		await(&round_begun, i);
		__atomic_sub_fetch(&entries[0].flows, 1, __ATOMIC_SEQ_CST);
		told = __atomic_load_n(&queue_flag, __ATOMIC_SEQ_CST);
		__atomic_store_n(&round_ended, i, __ATOMIC_RELEASE);
	}
	return NULL;
}

static void no_waiting_client_misses_the_end_of_a_connection(void **state)
{
	struct lb_wakeup_queue wakeups;
	struct lb_waiter w = {.wakeups = &wakeups};
	uint64_t end_ms = lb_clock_ms() + ROUNDS_MS;
	uint32_t looked_again = 0;
	pthread_t program;

	lb_wakeup_queue_init(&wakeups, ignore);
	setup_nat(NULL, 1, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	fx.backends[0].limit = 1;
	round_begun = round_ended = 0;
	last_round = ROUNDS;
	lb_select_share_queue(fx.select, &queue_flag);
	assert_int_equal(pthread_create(&program, NULL, end_connections, NULL), 0);
	for (uint32_t i = 1; i <= last_round; i++) {
		if (lb_clock_ms() > end_ms)
			__atomic_store_n(&last_round, i, __ATOMIC_RELAXED);
		entries[0].flows = 1;
		__atomic_store_n(&round_begun, i, __ATOMIC_RELEASE);
		/* The two threads meet at a different point in each round. */
		for (uint32_t delay = i % 256; delay; delay--)
			__atomic_thread_fence(__ATOMIC_SEQ_CST);
		if (i % 4 == 0)
			sched_yield();
		assert_int_equal(lb_select_wait(fx.select, &w, 1), 0);
		await(&round_ended, i);
		if (w.state == LB_WAITER_QUEUED) {
			assert_true(told);
			looked_again++;
			lb_select_look_again(fx.select);
		}
		assert_ptr_equal(lb_select_dequeue(fx.select, &w), &fx.backends[0]);
		lb_select_release(fx.select, &fx.backends[0]);
	}
	pthread_join(program, NULL);
	print_message("the program told of %u of %u ends\n", looked_again, last_round);
	lb_select_free(&fx.select);
	lb_wakeup_queue_fini(&wakeups);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(draining_backends_are_never_picked),
		cmocka_unit_test(a_retry_never_repeats_a_backend_and_ends),
		cmocka_unit_test(a_connection_that_is_bound_gets_its_backend_or_none),
		cmocka_unit_test(no_eligible_backend_gives_none),
		cmocka_unit_test(whoever_is_down_the_others_keep_exact_shares),
		cmocka_unit_test(backups_serve_while_nobody_else_does),
		cmocka_unit_test(
			backups_serve_no_client_that_others_have_failed_unless_it_asks_for_one),
		cmocka_unit_test(backups_take_from_full_backends_only_what_cannot_wait),
		cmocka_unit_test(a_full_backend_is_passed_over_and_no_limit_exceeded),
		cmocka_unit_test(those_with_room_keep_their_shares),
		cmocka_unit_test(the_least_busy_for_its_weight_is_first),
		cmocka_unit_test(idle_backends_take_turns_by_weight),
		cmocka_unit_test(the_least_is_the_least_after_any_history),
		cmocka_unit_test(random_two_spreads_and_prefers_the_idle),
		cmocka_unit_test(random_two_never_draws_a_backend_twice),
		cmocka_unit_test(random_two_draws_by_weight),
		cmocka_unit_test(a_client_keeps_its_backend_when_another_backend_goes),
		cmocka_unit_test(source_hash_keeps_to_weights),
		cmocka_unit_test(shares_are_exact_over_all_workers_together),
		cmocka_unit_test(no_storm_gets_over_a_limit),
		cmocka_unit_test(picks_go_on_while_backends_come_and_go),
		cmocka_unit_test(the_program_knows_what_a_backend_may_get),
		cmocka_unit_test(connections_of_the_program_count_towards_the_limit),
		cmocka_unit_test(the_least_busy_is_so_with_the_connections_of_the_program),
		cmocka_unit_test(the_daemon_and_the_program_together_keep_to_the_limit),
		cmocka_unit_test(an_observer_learns_which_backends_serve_by_which_weight),
		cmocka_unit_test(many_marks_share_one_table),
		cmocka_unit_test(the_first_backend_that_returns_needs_a_table_at_once),
		cmocka_unit_test(the_program_knows_that_clients_wait),
		cmocka_unit_test(no_waiting_client_misses_the_end_of_a_connection),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
