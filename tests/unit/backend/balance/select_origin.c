/* SPDX-License-Identifier: MIT */
/* Clients whose address cannot reach every backend: lb_select_ask.origin. */
#include "backend/balance/select.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "backend/balance/sticky.h"
#include "backend/source/source.h"
#include "fixture.h"
#include "methods.h"

static struct lb_sources keeping = {.client = true};
static const struct lb_origin clients[2] = {
	{.addr.in4 = {AF_INET, .sin_addr = {1}}, .kind = LB_ORIGIN_OUTSIDE, .hash = 1},
	{.addr.in6 = {AF_INET6, .sin6_addr.s6_addr = {1}}, .kind = LB_ORIGIN_OUTSIDE, .hash = 3},
};

/* Backends from <first_ipv6> on are IPv6. */
static void setup_families(const uint32_t *weights, uint32_t n, uint32_t first_ipv6,
			   enum lb_balance balance)
{
	setup(weights, n, balance);
	for (uint32_t i = 0; i < n; i++) {
		fx.backends[i].addr.sa.sa_family = i < first_ipv6 ? AF_INET : AF_INET6;
		fx.backends[i].sources = &keeping;
	}
}

static struct lb_backend *take_for(struct lb_select_ask ask, bool ipv6)
{
	ask.origin = &clients[ipv6];
	return lb_select_take(fx.select, &ask, NULL);
}

static void rebuild(enum lb_backups backups)
{
	lb_select_set_backups(fx.select, backups);
	fx.pool.backends = malloc(sizeof(fx.set));
	memcpy(fx.pool.backends, fx.set, sizeof(fx.set));
	assert_int_equal(lb_select_change(fx.select, fx.set, fx.pool.count, LB_BALANCE_FIRST), 0);
}

static void a_client_gets_a_backend_of_its_family_or_none(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup_families(NULL, 5, 4, methods[m]);
		for (uint64_t i = 0; i < 100; i++) {
			const struct lb_select_ask ask = {.source = lb_hash_mix(i),
							  .selected = i % 7};

			assert_in_range(take_for(ask, false)->index, 0, 3);
			assert_int_equal(take_for(ask, true)->index, 4);
		}
		note(4, false);
		assert_null(take_for(nobody, true));
		lb_select_free(&fx.select);
	}
}

static void weights_hold_within_each_family(void **state)
{
	setup_families((const uint32_t[]){1, 1, 3, 1}, 4, 2, LB_BALANCE_WEIGHTED_ROUND_ROBIN);
	for (int i = 0; i < 80; i++)
		fx.got[take_for(nobody, i % 2)->index]++;
	assert_true(fx.got[0] == 20 && fx.got[1] == 20 && fx.got[2] == 30 && fx.got[3] == 10);
	lb_select_free(&fx.select);
}

static void only_a_client_that_insists_gets_a_backend_without_a_way_back(void **state)
{
	for (size_t m = 0; m < METHODS; m++) {
		setup_families(NULL, 2, 2, methods[m]);
		fx.backends[0].way_back.probed = fx.backends[0].way_back.missing = true;
		for (uint64_t i = 0; i < 10; i++)
			assert_int_equal(
				take_for((struct lb_select_ask){.source = i}, false)->index, 1);
		note(1, false);
		assert_null(take_for(nobody, false));
		assert_int_equal(take_for((struct lb_select_ask){.insists = true}, false)->index,
				 0);
		lb_select_free(&fx.select);
	}
}

static void a_backup_serves_the_other_family_unless_there_is_one_writer(void **state)
{
	for (int first = 0; first < 2; first++) {
		setup_families(NULL, 2, 1, LB_BALANCE_FIRST);
		fx.backends[1].backup = true;
		rebuild(first ? LB_BACKUPS_FIRST : LB_BACKUPS_ALL);
		assert_ptr_equal(take_for(nobody, false), &fx.backends[0]);
		assert_ptr_equal(take_for(nobody, true), first ? NULL : &fx.backends[1]);
		lb_select_free(&fx.select);
		free(fx.pool.backends);
	}
}

static void one_client_does_not_move_all_that_stick_together(void **state)
{
	const struct lb_rule_config rule = {.sticky = {true, 1000, 3, 0, 0},
					    .health_check.enabled = true};
	struct lb_select_ask ask = {0};
	struct lb_sticky *table;

	assert_int_equal(lb_sticky_new(&table, LB_HASH_BY_ADDR), 0);
	lb_sticky_configure(table, &rule, 0);
	setup_families(NULL, 2, 1, LB_BALANCE_FIRST);
	ask.sticky = lb_sticky_hold(table, &clients[0].addr, NULL, 0);
	assert_ptr_equal(take_for(ask, false), &fx.backends[0]);
	assert_null(take_for(ask, true));
	assert_ptr_equal(take_for(ask, false), &fx.backends[0]);
	lb_sticky_release(&ask.sticky, 0);
	lb_sticky_free(&table);
	lb_select_free(&fx.select);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_client_gets_a_backend_of_its_family_or_none),
		cmocka_unit_test(weights_hold_within_each_family),
		cmocka_unit_test(only_a_client_that_insists_gets_a_backend_without_a_way_back),
		cmocka_unit_test(a_backup_serves_the_other_family_unless_there_is_one_writer),
		cmocka_unit_test(one_client_does_not_move_all_that_stick_together),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
