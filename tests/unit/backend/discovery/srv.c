/* SPDX-License-Identifier: MIT */
/* Ranks and weights of the addresses that SRV records lead to. */
#include "backend/discovery/srv.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define RECORDS_MAX 8

static struct lb_addr hosts[10]; /* 10.0.0.0 and the next ones */

/* A record whose target has <count> addresses, from 10.0.0.<first> on. */
#define RECORD(priority, weight, port, first, count)                     \
	{                                                                \
		"t" #first, priority, weight, port, &hosts[first], count \
	}

static int make_hosts(void **state)
{
	for (unsigned int i = 0; i < LB_ARRAY_SIZE(hosts); i++) {
		char text[LB_ADDR_STR_MAX];

		snprintf(text, sizeof(text), "10.0.0.%u:1", i);
		assert_int_equal(lb_addr_parse(text, &hosts[i]), 0);
	}
	return 0;
}

/* Asserts that each rotation of <given> leads to <want>, a list of "HOST:PORT=RANK/WEIGHT". */
static void check(const struct lb_srv_record *given, size_t count, enum lb_resolve_addresses use,
		  const char *want)
{
	for (size_t turn = 0; turn < count; turn++) {
		struct lb_srv_record records[RECORDS_MAX];
		LB_AUTO_FREE struct lb_resolved *found = NULL;
		char got[256] = "", text[LB_ADDR_STR_MAX];
		int n;

		for (size_t i = 0; i < count; i++)
			records[i] = given[(i + turn) % count];
		lb_srv_sort(records, count);
		n = lb_srv_rank(records, count, use, &found);
		for (int i = 0; i < n; i++)
			snprintf(got + strlen(got), sizeof(got) - strlen(got), "%s%s=%u/%u",
				 i ? " " : "",
				 lb_addr_format(&found[i].addr, text) + strlen("10.0.0."),
				 found[i].rank, found[i].weight);
		assert_string_equal(got, want);
	}
}

#define CHECK(use, want, ...)                                                         \
	do {                                                                          \
		const struct lb_srv_record given[] = {__VA_ARGS__};                   \
		check(given, LB_ARRAY_SIZE(given), LB_RESOLVE_ADDRESSES_##use, want); \
	} while (0)

static void each_priority_with_an_address_is_a_rank(void **state)
{
	CHECK(FIRST, "3:80=0/1 2:80=1/1 1:80=2/1", RECORD(65535, 0, 80, 1, 1),
	      RECORD(300, 0, 80, 2, 1), RECORD(20, 0, 80, 4, 0), RECORD(7, 0, 80, 3, 1),
	      RECORD(0, 0, 80, 5, 0));
}

static void weights_count_within_their_priority(void **state)
{
	CHECK(FIRST, "1:80=0/3 2:80=0/1 3:80=1/256 4:80=1/128 5:80=1/1", RECORD(1, 30, 80, 1, 1),
	      RECORD(1, 10, 80, 2, 1), RECORD(2, 65535, 80, 3, 1), RECORD(2, 32767, 80, 4, 1),
	      RECORD(2, 7, 80, 5, 1));
}

static void weight_0_gets_very_little_unless_all_have_it(void **state)
{
	CHECK(FIRST, "2:80=0/256 1:80=0/1", RECORD(1, 0, 80, 1, 1), RECORD(1, 1, 80, 2, 1));
	CHECK(FIRST, "2:80=0/255 3:80=0/85 1:80=0/1", RECORD(1, 0, 80, 1, 1),
	      RECORD(1, 30, 80, 2, 1), RECORD(1, 10, 80, 3, 1));
	CHECK(FIRST, "1:80=0/1 2:80=0/1", RECORD(1, 0, 80, 1, 1), RECORD(1, 0, 80, 2, 1));
}

static void a_target_may_have_several_ports(void **state)
{
	CHECK(FIRST, "1:81=0/2 1:80=0/1 1:82=1/1", RECORD(1, 5, 80, 1, 1), RECORD(1, 10, 81, 1, 1),
	      RECORD(2, 5, 82, 1, 1));
}

static void an_address_of_several_records_has_the_best_priority_and_its_weights(void **state)
{
	CHECK(FIRST, "1:80=0/3 2:80=0/1 3:80=1/1", RECORD(2, 50, 80, 1, 1), RECORD(1, 2, 80, 1, 1),
	      RECORD(1, 1, 80, 1, 1), RECORD(1, 1, 80, 2, 1), RECORD(3, 1, 80, 3, 1));
}

static void addresses_that_serve_together_share_the_weight_of_their_record(void **state)
{
	CHECK(ALL, "1:80=0/1 2:80=0/1 3:80=0/1 4:80=0/3", RECORD(1, 10, 80, 1, 3),
	      RECORD(1, 10, 80, 4, 1));
	CHECK(FIRST, "1:80=0/1 2:80=0/1 3:80=0/1 4:80=0/1", RECORD(1, 10, 80, 1, 3),
	      RECORD(1, 10, 80, 4, 1));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_priority_with_an_address_is_a_rank),
		cmocka_unit_test(weights_count_within_their_priority),
		cmocka_unit_test(weight_0_gets_very_little_unless_all_have_it),
		cmocka_unit_test(a_target_may_have_several_ports),
		cmocka_unit_test(
			an_address_of_several_records_has_the_best_priority_and_its_weights),
		cmocka_unit_test(addresses_that_serve_together_share_the_weight_of_their_record),
	};

	return cmocka_run_group_tests(tests, make_hosts, NULL);
}
