/* SPDX-License-Identifier: MIT */
#include "rule/limits/ban_list.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <lb/ban.h>

#include "base/cleanup.h"
#include "parse_addr.h"

#define NOW 1000u

static struct lb_ban_list *list;

static int set_up(void **state)
{
	return lb_ban_list_new(&list);
}

static int tear_down(void **state)
{
	lb_ban_list_free(&list);
	return 0;
}

static struct lb_prefix prefix(const char *text)
{
	struct lb_prefix p;

	assert_int_equal(lb_prefix_parse(text, &p), 0);
	return p;
}

static int put(const char *text, const char *rule, uint64_t until_ms)
{
	return lb_ban_list_put(list, &(struct lb_ban){prefix(text), rule, until_ms, NULL});
}

static int put_by(const char *by, const char *rule, uint64_t until_ms)
{
	return lb_ban_list_put(list, &(struct lb_ban){prefix("192.0.2.1"), rule, until_ms, by});
}

static bool note_end(void *arg, const struct lb_ban *ban)
{
	*(uint64_t *)arg = ban->until_ms;
	return true;
}

/* Returns when the ban of <client> in <rule> ends; 0: there is none. */
static uint64_t end_of(const char *client, const char *rule)
{
	const struct lb_addr a = addr(client);
	const struct lb_prefix one = lb_ban_prefix_of(&a);
	uint64_t end = 0;

	return lb_ban_list_find(list, &one, rule, NOW, note_end, &end) ? end : 0;
}

static bool ends_by(void *arg, const struct lb_ban *ban)
{
	return ban->until_ms <= *(const uint64_t *)arg;
}

static size_t vacated;

static void count_vacated(void *arg, const struct lb_ban *ban)
{
	vacated++;
}

static size_t remove_ended(const struct lb_prefix *p, uint64_t by_ms)
{
	vacated = 0;
	return lb_ban_list_remove(list, p, ends_by, count_vacated, &by_ms);
}

static void a_target_is_banned_until_the_ban_of_its_last_owner_goes(void **state)
{
	assert_int_equal(put_by(NULL, NULL, 2000), 1);
	assert_int_equal(put_by("x", NULL, 4000), 1);
	assert_int_equal(put_by("y", NULL, 5000), 1);
	assert_int_equal(put_by("y", NULL, 3000), 0);
	assert_int_equal(put_by("z", "a", 6000), 1);
	assert_int_equal(put_by("x", "a", 6000), 1);
	assert_int_equal(remove_ended(NULL, 3000), 2);
	assert_int_equal(vacated, 0);
	assert_int_equal(end_of("192.0.2.1:1", "b"), 4000);
	assert_int_equal(remove_ended(NULL, 4000), 1);
	assert_int_equal(vacated, 1);
	assert_int_equal(end_of("192.0.2.1:1", "b"), 0);
	assert_int_equal(end_of("192.0.2.1:1", LB_BAN_ANY_RULE), 6000);
	assert_int_equal(remove_ended(NULL, 6000), 2);
	assert_int_equal(vacated, 1);
}

static void a_ban_covers_its_prefix_in_its_family(void **state)
{
	put("192.0.2.64/26", NULL, 2000);
	put("::/0", NULL, 3000);
	assert_int_equal(end_of("192.0.2.63:1", "r"), 0);
	assert_int_equal(end_of("192.0.2.64:1", "r"), 2000);
	assert_int_equal(end_of("[::ffff:192.0.2.127]:1", "r"), 2000);
	assert_int_equal(end_of("[::ffff:192.0.2.128]:1", "r"), 0);
	assert_int_equal(end_of("[2001:db8::1]:1", "r"), 3000);
}

static void the_ban_that_ends_last_in_the_rule_is_found(void **state)
{
	put("192.0.2.1", NULL, NOW);
	assert_int_equal(end_of("192.0.2.1:1", "a"), 0);
	put("192.0.2.0/24", NULL, 2000);
	put("192.0.0.0/8", "a", LB_BAN_FOREVER);
	assert_int_equal(end_of("192.0.2.1:1", "a"), LB_BAN_FOREVER);
	assert_int_equal(end_of("192.0.2.1:1", "b"), 2000);
	assert_int_equal(end_of("192.0.2.1:1", NULL), 2000);
}

static void a_repeated_ban_gets_the_new_end(void **state)
{
	assert_int_equal(put("192.0.2.1", "a", LB_BAN_FOREVER), 1);
	assert_int_equal(put("192.0.2.1/32", "a", 2000), 0);
	assert_int_equal(lb_ban_list_count(list), 1);
	assert_int_equal(end_of("192.0.2.1:1", "a"), 2000);
}

static void a_removal_by_prefix_leaves_wider_and_narrower_bans(void **state)
{
	const struct lb_prefix p = prefix("192.0.2.0/24");

	put("192.0.2.0/23", NULL, 2000);
	put("192.0.2.0/24", NULL, 4000);
	put("192.0.2.0/24", "a", 5000);
	put("192.0.2.0/25", NULL, 3000);
	assert_int_equal(remove_ended(&p, LB_BAN_FOREVER), 2);
	assert_int_equal(end_of("192.0.2.1:1", "a"), 3000);
	assert_int_equal(end_of("192.0.2.200:1", "a"), 2000);
}

static void the_list_agrees_with_a_search_through_all_bans(void **state)
{
	static struct lb_ban all[500];
	unsigned int seed = 1;
	uint64_t by_ms = NOW + 100;

	for (size_t i = 0; i < LB_ARRAY_SIZE(all); i++) {
		char text[LB_PREFIX_STR_MAX];

		snprintf(text, sizeof(text), "10.0.%d.%d/%d", rand_r(&seed) % 16,
			 rand_r(&seed) % 256, 27 + rand_r(&seed) % 6);
		all[i] = (struct lb_ban){prefix(text), i % 2 ? "a" : NULL, NOW + 1 + i,
					 i % 3 ? "x" : NULL};
		assert_true(lb_ban_list_put(list, &all[i]) >= 0);
	}
	assert_true(remove_ended(NULL, by_ms) > 0);
	for (int host = 0; host < 16 * 256; host++) {
		char text[LB_ADDR_STR_MAX];
		struct lb_prefix one;
		uint64_t want = 0;

		snprintf(text, sizeof(text), "10.0.%d.%d", host / 256, host % 256);
		one = prefix(text);
		for (size_t i = 0; i < LB_ARRAY_SIZE(all); i++)
			if (all[i].until_ms > by_ms && lb_prefix_contains(&all[i].prefix, &one))
				want = all[i].until_ms;
		snprintf(text, sizeof(text), "10.0.%d.%d:1", host / 256, host % 256);
		assert_int_equal(end_of(text, "a"), want);
	}
}

static void a_full_list_takes_only_new_ends(void **state)
{
	struct lb_ban ban = {prefix("0.0.0.0"), NULL, 2000, NULL};

	for (uint32_t i = 0; i < LB_BANS_MAX; i++) {
		ban.prefix.in4.s_addr = htonl(i);
		assert_int_equal(lb_ban_list_put(list, &ban), 1);
	}
	assert_int_equal(put("192.0.2.1", NULL, 2000), -ENOSPC);
	assert_int_equal(put("0.0.0.1", NULL, 3000), 0);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_target_is_banned_until_the_ban_of_its_last_owner_goes),
		TEST(a_ban_covers_its_prefix_in_its_family),
		TEST(the_ban_that_ends_last_in_the_rule_is_found),
		TEST(a_repeated_ban_gets_the_new_end),
		TEST(a_removal_by_prefix_leaves_wider_and_narrower_bans),
		TEST(the_list_agrees_with_a_search_through_all_bans),
		TEST(a_full_list_takes_only_new_ends),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
