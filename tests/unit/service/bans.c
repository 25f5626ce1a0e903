/* SPDX-License-Identifier: MIT */
/* Export and import of bans. */
#include "service/bans.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "service/parts/part.h"

#define TWO                                                                              \
	"[{\"prefix\":\"192.0.2.0/24\"},{\"prefix\":\"2001:db8::1/128\",\"rule\":\"a\"," \
	"\"until_ms\":99999999999999}]"

static struct lb_service service;

static int import(const char *text)
{
	json_t *j = json_loads(text, 0, NULL);
	int err = lb_bans_import(&service, j);

	assert_non_null(j);
	json_decref(j);
	return err;
}

static void assert_export(const char *want)
{
	json_t *j = lb_bans_export(&service);
	LB_AUTO_FREE char *text = json_dumps(j, JSON_COMPACT);

	json_decref(j);
	assert_string_equal(text, want);
}

static int set_up(void **state)
{
	return import(TWO);
}

static int tear_down(void **state)
{
	lb_part_bans.close(&service);
	return 0;
}

static void an_import_replaces_all_bans_and_leaves_out_those_that_have_ended(void **state)
{
	assert_export(TWO);
	assert_int_equal(import("[{\"prefix\":\"10.0.0.1\",\"until_ms\":1},"
				"{\"prefix\":\"192.0.2.0/24\",\"of_a_later_version\":1}]"),
			 0);
	assert_export("[{\"prefix\":\"192.0.2.0/24\"}]");
}

static void a_damaged_import_changes_nothing(void **state)
{
	static const char *const damaged[] = {
		"{}",
		"[{\"prefix\":\"10.0.0.1\"},7]",
		"[{\"prefix\":\"10.0.0.1/33\"}]",
		"[{\"prefix\":\"10.0.0.1\",\"rule\":\"\"}]",
		"[{\"prefix\":\"10.0.0.1\",\"rule\":7}]",
		"[{\"prefix\":\"10.0.0.1\",\"by\":\"\"}]",
		"[{\"prefix\":\"10.0.0.1\",\"by\":7}]",
		"[{\"prefix\":\"10.0.0.1\",\"until_ms\":-1}]",
		"[{\"prefix\":\"10.0.0.1\",\"until_ms\":\"soon\"}]",
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(damaged); i++)
		assert_int_equal(import(damaged[i]), -EINVAL);
	assert_export(TWO);
}

static void lifting_the_bans_of_a_rule_leaves_those_of_all_rules(void **state)
{
	assert_int_equal(lb_bans_count(&service, "a"), 1);
	assert_int_equal(lb_bans_lift(&service, NULL, "b"), 0);
	assert_int_equal(lb_bans_lift(&service, NULL, "a"), 1);
	assert_export("[{\"prefix\":\"192.0.2.0/24\"}]");
	assert_int_equal(lb_bans_lift(&service, NULL, NULL), 1);
	assert_int_equal(lb_bans_count(&service, NULL), 0);
}

static struct lb_ban ban_of(const char *prefix, const char *by, uint64_t until_ms)
{
	struct lb_ban ban = {.until_ms = until_ms, .by = by};

	assert_int_equal(lb_prefix_parse(prefix, &ban.prefix), 0);
	return ban;
}

static void add(struct lb_ban ban)
{
	assert_true(lb_bans_add(&service, &ban) >= 0);
}

static json_t *save(enum lb_occasion at)
{
	json_auto_t *root = json_object();

	assert_int_equal(lb_part_bans.save(&service, &(struct lb_parcel){at, root}), 0);
	return json_incref(json_object_get(root, "bans"));
}

static void restore(enum lb_occasion at, json_t *bans)
{
	json_auto_t *root = json_pack("{s:O}", "bans", bans);

	assert_int_equal(lb_part_bans.restore(&service, &(struct lb_parcel){at, root}), 0);
}

/*
 * Lets another service take over with <offer> and the updates. Returns the number of the updates.
 */
static size_t take_over(json_t *offer, const char *want)
{
	json_t *updates = save(LB_AT_COMMIT);
	size_t count = json_array_size(json_object_get(updates, "changed"));

	lb_part_bans.close(&service);
	restore(LB_AT_OFFER, offer);
	restore(LB_AT_COMMIT, updates);
	json_decref(offer);
	json_decref(updates);
	assert_export(want);
	return count;
}

static void only_the_changes_since_the_offer_follow_it(void **state)
{
	const struct lb_ban lifted = ban_of("192.0.2.0/24", "lifted", LB_BAN_FOREVER);
	json_t *offer;

	add(lifted);
	add(ban_of("10.0.0.1", "shortened", LB_BAN_FOREVER));
	offer = save(LB_AT_OFFER);
	json_decref(save(LB_AT_FILE));
	assert_int_equal(lb_bans_unban(&service, &lifted.prefix, NULL, "lifted"), 1);
	add(ban_of("10.0.0.1", "shortened", 1000));
	add(ban_of("10.0.0.2", "new", LB_BAN_FOREVER));
	assert_int_equal(lb_bans_lift(&service, NULL, "a"), 1);
	assert_int_equal(take_over(offer, "[{\"prefix\":\"10.0.0.2/32\",\"by\":\"new\"},"
					  "{\"prefix\":\"192.0.2.0/24\"}]"),
			 4);
}

static void all_bans_follow_if_the_changes_are_unknown(void **state)
{
	assert_int_equal(take_over(json_pack("[{s:s}]", "prefix", "10.0.0.1"), TWO), 0);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, set_up, tear_down)

static void the_bans_of_two_rules_swap_with_their_names(void **state)
{
	json_auto_t *swap = json_pack("{s:s,s:s}", "a", "b", "b", "a");

	assert_int_equal(import("[{\"prefix\":\"10.0.0.1\",\"rule\":\"a\"},"
				"{\"prefix\":\"10.0.0.2\",\"rule\":\"a\",\"by\":\"x\"},"
				"{\"prefix\":\"10.0.0.2\",\"rule\":\"b\",\"by\":\"x\"},"
				"{\"prefix\":\"10.0.0.3\",\"rule\":\"c\"}]"),
			 0);
	lb_bans_begin_rename(&service, &(struct lb_renames){swap, swap});
	assert_int_equal(lb_bans_count(&service, "a"), 2);
	assert_int_equal(lb_bans_count(&service, "b"), 2);
	lb_bans_end_rename(&service);
	assert_int_equal(lb_bans_count(&service, "a"), 1);
	assert_int_equal(lb_bans_count(&service, "b"), 2);
	assert_int_equal(lb_bans_count(&service, "c"), 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(an_import_replaces_all_bans_and_leaves_out_those_that_have_ended),
		TEST(only_the_changes_since_the_offer_follow_it),
		TEST(all_bans_follow_if_the_changes_are_unknown),
		TEST(a_damaged_import_changes_nothing),
		TEST(lifting_the_bans_of_a_rule_leaves_those_of_all_rules),
		TEST(the_bans_of_two_rules_swap_with_their_names),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
