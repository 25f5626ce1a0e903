/* SPDX-License-Identifier: MIT */
/* Tiers: `backups: first` and the priorities of SRV records, with every method. */
#include "backend/balance/select.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "fixture.h"
#include "methods.h"

#define COUNT 4u

static struct lb_nat_backend entries[COUNT];

/* One regular backend and three backups, which have the <ranks> of SRV records. */
static void setup_tiers(enum lb_balance balance, enum lb_backups backups, const uint32_t *ranks)
{
	struct lb_backend *set[COUNT];

	fill(NULL, COUNT);
	memset(entries, 0, sizeof(entries));
	for (uint32_t i = 0; i < COUNT; i++) {
		set[i] = &fx.backends[i];
		set[i]->rank = ranks ? ranks[i] : 0;
		set[i]->backup = ranks ? ranks[i] : i;
	}
	fx.pool.backends = NULL;
	fx.pool.count = 0;
	assert_int_equal(lb_select_new(&fx.select, &fx.pool, balance), 0);
	lb_select_set_backups(fx.select, backups);
	assert_int_equal(lb_select_change(fx.select, set, COUNT, balance), 0);
	for (uint32_t i = 0; i < COUNT; i++)
		lb_select_set_nat(fx.select, set[i], &entries[i]);
}

static void end_tiers(void)
{
	lb_select_free(&fx.select);
	free(fx.pool.backends);
}

/* Returns a bit for each backend that gets one of many clients. */
static unsigned int serving(enum lb_select_backups backups)
{
	unsigned int bits = 0;

	for (uint64_t client = 0; client < 50; client++) {
		const struct lb_select_ask ask = {.source = lb_hash_mix(client),
						  .backups = backups};
		struct lb_backend *b = lb_select_take(fx.select, &ask, NULL);

		if (!b)
			continue;
		bits |= 1u << b->index;
		lb_select_release(fx.select, b);
	}
	return bits;
}

/* Returns a bit for each backend that the kernel's program would use, whatever its picks are. */
static unsigned int open_in_kernel(void)
{
	unsigned int bits = 0;

	for (uint32_t i = 0; i < COUNT; i++)
		bits |= entries[i].out ? 0 : 1u << i;
	return bits;
}

static void one_backup_serves_at_a_time_in_both_directions(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup_tiers(methods[m], LB_BACKUPS_FIRST, NULL);
		for (uint32_t i = 0; i < COUNT; i++) {
			assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_FULL), 1u << i);
			assert_int_equal(open_in_kernel(), 1u << i);
			note(i, false);
		}
		assert_int_equal(lb_select_serving(fx.select).tier, LB_SELECT_NO_TIER);
		for (uint32_t i = COUNT; i-- > 0;) {
			note(i, true);
			assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_FULL), 1u << i);
			assert_int_equal(open_in_kernel(), 1u << i);
		}
		end_tiers();
	}
}

static void one_backup_serves_until_the_next_table_too(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup_tiers(methods[m], LB_BACKUPS_FIRST, NULL);
		for (uint32_t i = 0; i < 2; i++) {
			lb_select_mark_only(fx.select, &fx.backends[i], LB_BACKEND_DOWN, true);
			assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_DOWN), 2u << i);
			assert_int_equal(open_in_kernel(), 0);
		}
		assert_int_equal(lb_select_rebalance(fx.select), 0);
		/* An earlier one waits for its table, even if the one that serves is full. */
		lb_select_mark_only(fx.select, &fx.backends[1], LB_BACKEND_DOWN, false);
		assert_true(lb_select_is_blind(fx.select));
		assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_DOWN), 1u << 2);
		fx.backends[2].limit = fx.backends[2].active = 1;
		assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_FULL), 0);
		end_tiers();
	}
}

static void a_full_or_failing_backend_passes_no_client_on(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup_tiers(methods[m], LB_BACKUPS_FIRST, NULL);
		for (uint32_t i = 0; i < COUNT; i++) {
			struct lb_backend *b = &fx.backends[i];
			struct lb_select_ask ask = {.backups = LB_SELECT_BACKUPS_WHEN_FULL,
						    .tried = &b->id,
						    .tried_count = 1};
			bool full;

			assert_null(lb_select_take(fx.select, &ask, &full));
			assert_false(full);
			assert_true(lb_select_standing(fx.select, b->id).serves);
			assert_int_equal(lb_select_standing(fx.select, b->id).has_later,
					 i + 1 < COUNT);
			b->limit = b->active = 1;
			ask.tried_count = 0;
			ask.selected = fx.backends[COUNT - 1].id;
			assert_null(lb_select_take(fx.select, &ask, &full));
			assert_true(full);
			note(i, false);
		}
		end_tiers();
	}
}

static void priorities_serve_and_overflow_in_their_order(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup_tiers(methods[m], LB_BACKUPS_ALL, (const uint32_t[]){3, 2, 1, 0});
		assert_int_equal(serving(LB_SELECT_BACKUPS_ONLY), 1u << 2);
		for (uint32_t i = COUNT; i-- > 0;) {
			assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_FULL), 1u << i);
			fx.backends[i].limit = fx.backends[i].active = 1;
			assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_DOWN), 0);
		}
		for (uint32_t i = 0; i < COUNT; i++)
			fx.backends[i].limit = fx.backends[i].active = 0;
		for (uint32_t i = COUNT; i-- > 0;) {
			assert_int_equal(serving(LB_SELECT_BACKUPS_WHEN_DOWN), 1u << i);
			note(i, false);
		}
		end_tiers();
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(one_backup_serves_at_a_time_in_both_directions),
		cmocka_unit_test(one_backup_serves_until_the_next_table_too),
		cmocka_unit_test(a_full_or_failing_backend_passes_no_client_on),
		cmocka_unit_test(priorities_serve_and_overflow_in_their_order),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
