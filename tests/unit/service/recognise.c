/* SPDX-License-Identifier: MIT */
/* Which rules and routes of a new configuration are old ones, also by way of JSON. */
#include "service/recognise.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "config/load.h"
#include "service/renames.h"

#define TO(server)                 "backends: [\"10.0.0." #server ":80\"]"
#define RULE(name, listen, server) "- {name: " #name ", listen: " listen ", " TO(server) "}\n"
#define ROUTE(keys, server)        "{" keys ", " TO(server) "},"
#define ROUTED(name, listen, routes) \
	"- {name: " #name ", listen: " listen ", routes: [" routes "]}\n"
#define AT_80   "\":80\""
#define AT_81   "\":81\""
#define AT_BOTH "\":80-81\""

static struct lb_config *parse(const char *rules)
{
	struct lb_config_notices notices = {0};
	struct lb_config *config = NULL;
	char text[1024];

	(void)snprintf(text, sizeof(text), "rules:\n%s", rules);
	if (lb_config_parse(&config, text, strlen(text), &notices))
		lb_config_notices_print(&notices, NULL, stderr);
	assert_non_null(config);
	lb_config_notices_fini(&notices);
	return config;
}

/* <want> has each old rule: "a=b" if it is b now, "a>b" if it is merged into b, or else "a". */
static void assert_kinship(struct lb_kinship *k, const char *want)
{
	char got[256] = "";

	assert_int_equal(lb_recognise(k), 0);
	for (const struct lb_outline *o = k->was.all; o < k->was.all + k->was.count; o++) {
		const struct lb_outline *now = o->same ?: o->merged_into;
		const char *sign = o->same ? "=" : ">";
		size_t used = strlen(got);

		(void)snprintf(got + used, sizeof(got) - used, "%s%s%s%s", used ? " " : "", o->name,
			       now ? sign : "", now ? now->name : "");
	}
	assert_string_equal(got, want);
}

/* The result is the same if the old side has come from the previous daemon. */
static void assert_fates(const char *was, const char *is, const char *want)
{
	LB_AUTO(lb_config_free) struct lb_config *a = parse(was);
	LB_AUTO(lb_config_free) struct lb_config *b = parse(is);
	json_auto_t *written = lb_outlines_write(a);
	LB_AUTO(lb_kinship_fini) struct lb_kinship k = {0};
	LB_AUTO(lb_kinship_fini) struct lb_kinship told = {0};

	assert_int_equal(lb_outlines_of(&k.was, a) ?: lb_outlines_of(&k.is, b), 0);
	assert_kinship(&k, want);
	assert_int_equal(lb_outlines_read(&told.was, written) ?: lb_outlines_of(&told.is, b), 0);
	assert_kinship(&told, want);
}

static void a_rule_is_known_by_its_name_or_its_address(void **state)
{
	assert_fates(RULE(a, AT_80, 1), RULE(a, AT_81, 2), "a=a");
	assert_fates(RULE(a, AT_80, 1), RULE(b, AT_80, 2), "a=b");
	assert_fates(RULE(a, AT_81, 1), RULE(b, "\"10.1.1.1:70-90\"", 2), "a=b");
	assert_fates(RULE(a, "\"[::1]:80\"", 1), RULE(b, "\"[::]:80\"", 2), "a=b");
}

static void backends_alone_and_another_protocol_prove_nothing(void **state)
{
	assert_fates(RULE(a, AT_80, 1), RULE(b, AT_81, 1), "a");
	assert_fates(RULE(a, AT_80, 1), RULE(a, AT_80 ", protocol: udp", 1), "a");
}

static void backends_tell_swapped_names_from_swapped_addresses(void **state)
{
	const char *was = RULE(a, AT_80, 1) RULE(b, AT_81, 2);

	assert_fates(was, RULE(b, AT_80, 1) RULE(a, AT_81, 2), "a=b b=a");
	assert_fates(was, RULE(b, AT_80, 2) RULE(a, AT_81, 1), "a=a b=b");
	assert_fates(was, RULE(b, AT_80, 3) RULE(a, AT_81, 3), "a=a b=b");
	assert_fates(was, RULE(b, AT_80, 1) RULE(c, AT_81, 2), "a=b b=c");
}

static void splits_and_merges_end_no_rule(void **state)
{
	const char *two = RULE(a, AT_80, 1) RULE(b, AT_81, 2);

	assert_fates(RULE(c, AT_BOTH, 2), two, "c=b");
	assert_fates(RULE(a, AT_BOTH, 2), two, "a=a");
	assert_fates(two, RULE(a, AT_BOTH, 1), "a=a b>a");
	assert_fates(two, RULE(c, AT_BOTH, 2), "a>c b=c");
	assert_fates(two, RULE(a, AT_81, 2), "a>a b=a");
}

static void a_rule_that_has_always_overlapped_takes_nothing_over(void **state)
{
	assert_fates(RULE(a, AT_80, 1) RULE(b, "\"10.1.1.1:80\"", 1), RULE(a, AT_80, 1), "a=a b");
}

#define X "names: [x.test]"
#define Y "names: [y.test]"

static void a_route_is_known_by_its_name_or_its_conditions(void **state)
{
	const char *was = ROUTED(a, AT_80, ROUTE(X, 1) ROUTE("name: h, alpn: [h2]", 2));

	assert_fates(was, ROUTED(b, AT_80, ROUTE(X, 3) ROUTE("name: h, alpn: [h3]", 3)),
		     "a=b a/x.test=b/x.test a/h=b/h");
	assert_fates(was,
		     ROUTED(a, AT_80,
			    ROUTE("names: [y.test, x.test]", 3) ROUTE("name: i, alpn: [h2]", 3)),
		     "a=a a/x.test=a/y.test a/h=a/i");
	assert_fates(was, ROUTED(a, AT_80, ROUTE(Y, 1) ROUTE("name: i, alpn: [h3]", 2)),
		     "a=a a/x.test a/h");
}

static void routes_merge_and_follow_their_rules(void **state)
{
	const char *two = ROUTED(a, AT_80, ROUTE(X, 1)) ROUTED(b, AT_81, ROUTE(Y, 2));

	assert_fates(ROUTED(a, AT_80, ROUTE(X, 1) ROUTE(Y, 2)),
		     ROUTED(a, AT_80, ROUTE("names: [x.test, y.test]", 1)),
		     "a=a a/x.test=a/x.test a/y.test>a/x.test");
	assert_fates(ROUTED(a, AT_BOTH, ROUTE(X, 1) ROUTE(Y, 2)), two,
		     "a=a a/x.test=a/x.test a/y.test>b/y.test");
}

static void a_retired_rule_returns_or_stays_merged(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *had = parse(RULE(a, AT_BOTH, 1));
	LB_AUTO(lb_config_free) struct lb_config *two = parse(RULE(a, AT_80, 1) RULE(b, AT_81, 2));
	const struct {
		const struct lb_config *is;
		bool was_merged;
		const char *want;
	} cases[] = {{two, true, "a=a b=b"}, {had, true, "a=a b>a"}, {had, false, "a=a b"}};

	for (size_t i = 0; i < LB_ARRAY_SIZE(cases); i++) {
		LB_AUTO(lb_kinship_fini) struct lb_kinship k = {0};

		assert_int_equal(lb_outlines_init(&k.was, 2), 0);
		assert_non_null(lb_outlines_add(&k.was, &had->rules[0], NULL));
		assert_non_null(lb_outlines_add(&k.was, &two->rules[1], NULL));
		k.was.all[1].retired = true;
		k.was.all[1].was_merged = cases[i].was_merged;
		assert_int_equal(lb_outlines_of(&k.is, cases[i].is), 0);
		assert_kinship(&k, cases[i].want);
	}
}

static void saved_changes_follow_the_renames(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *was = parse(RULE(a, AT_80, 1) RULE(b, AT_81, 2));
	LB_AUTO(lb_config_free) struct lb_config *is = parse(RULE(b, AT_80, 1));
	json_auto_t *outlines = lb_outlines_write(was);
	json_auto_t *list =
		json_pack("[{s:s},{s:s},{s:s},{}]", "rule", "a", "rule", "b", "rule", "c");
	json_auto_t *want = json_pack("[{s:s},{s:s},{}]", "rule", "b", "rule", "c");
	LB_AUTO(lb_renames_fini) struct lb_renames r = {0};

	assert_int_equal(lb_renames_since(&r, outlines, is), 0);
	assert_string_equal(lb_renames_before(&r, "b"), "a");
	assert_null(lb_renames_before(&r, "a"));
	lb_renames_apply(&r, list);
	assert_true(json_equal(list, want));
}

static void damaged_outlines_are_refused(void **state)
{
	static const char *const texts[] = {"[1]", "[{\"name\": \"a/x\", \"of\": 0}]",
					    "[{\"name\": \"long\"}, {\"name\": \"a\", \"of\": 0}]",
					    "[{\"name\": \"a\", \"listen\": [80]}]"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++) {
		json_auto_t *list = json_loads(texts[i], 0, NULL);
		LB_AUTO(lb_outlines_fini) struct lb_outlines o = {0};

		assert_int_equal(lb_outlines_read(&o, list), -EINVAL);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_rule_is_known_by_its_name_or_its_address),
		cmocka_unit_test(backends_alone_and_another_protocol_prove_nothing),
		cmocka_unit_test(backends_tell_swapped_names_from_swapped_addresses),
		cmocka_unit_test(splits_and_merges_end_no_rule),
		cmocka_unit_test(a_rule_that_has_always_overlapped_takes_nothing_over),
		cmocka_unit_test(a_route_is_known_by_its_name_or_its_conditions),
		cmocka_unit_test(routes_merge_and_follow_their_rules),
		cmocka_unit_test(a_retired_rule_returns_or_stays_merged),
		cmocka_unit_test(saved_changes_follow_the_renames),
		cmocka_unit_test(damaged_outlines_are_refused),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
