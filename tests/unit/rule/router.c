/* SPDX-License-Identifier: MIT */
/* Which route a client gets, and when the router asks for more of its data. */
#include "rule/router.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "config/load.h"
#include "config/sni_routes.h"
#include "rule/rule.h"

#define B "backends: ['10.0.0.1:1']"

/* A router whose routes have no TLS contexts. */
struct made {
	struct lb_config *config;
	struct lb_rule *rules; /* the rule, then its routes */
	struct lb_router *router;
	size_t warnings;
};

static void unmake(struct made *m)
{
	lb_router_free(&m->router);
	free(m->rules);
	lb_config_free(&m->config);
}

static struct made make(const char *keys)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	LB_AUTO_FREE struct lb_route_choice *routes = NULL;
	LB_AUTO_FREE char *text = NULL;
	struct made m = {};
	size_t count;

	assert_true(asprintf(&text, "rules: [{name: r, listen: ':443', %s}]", keys) > 0);
	if (lb_config_parse(&m.config, text, strlen(text), &notices))
		fail_msg("%s: %s", notices.items->key, notices.items->text);
	m.warnings = notices.warnings;
	count = lb_config_all_count(m.config);
	m.rules = calloc(count, sizeof(*m.rules));
	routes = calloc(count, sizeof(*routes));
	for (size_t i = 0; i < count; i++) {
		m.rules[i].config = lb_config_all_at(m.config, i);
		routes[i].rule = &m.rules[i];
	}
	assert_int_equal(lb_router_new(&m.router, m.config->rules, routes, routes + 1), 0);
	return m;
}

/* Returns the name of the route, "r" for the rule's backends, or another word for no route. */
static const char *find(const struct made *m, struct lb_preread pre, const char *client)
{
	static const char *const words[] = {[LB_ROUTING_NONE] = "none",
					    [LB_ROUTING_REFUSED] = "refused",
					    [LB_ROUTING_NEEDS_HELLO] = "hello?",
					    [LB_ROUTING_NEEDS_BYTES] = "bytes?",
					    [LB_ROUTING_NEEDS_TLS] = "tls?"};
	const struct lb_route_choice *route;
	enum lb_routing routing;
	struct lb_addr addr;

	assert_int_equal(lb_addr_parse(client, &addr), 0);
	pre.client = &addr;
	routing = lb_router_find(m->router, &pre, &route);
	if (routing != LB_ROUTING_FOUND)
		return words[routing];
	return route->rule->config->name + (route->rule == m->rules ? 0 : strlen("r/"));
}

/* Each row has a name, the offered protocols, and the result. */
static void check_names(const char *keys, const char *const rows[][3], size_t count)
{
	LB_AUTO(unmake) struct made m = make(keys);

	for (size_t i = 0; i < count; i++) {
		struct lb_client_hello h = {.alpn = (const uint8_t *)rows[i][1],
					    .alpn_len = strlen(rows[i][1])};
		const struct lb_preread pre = {
			.hello = &h, .data = (const uint8_t *)"\26\3", .len = 2};

		snprintf(h.name, sizeof(h.name), "%s", rows[i][0]);
		if (strcmp(find(&m, pre, "10.1.1.1:1"), rows[i][2]) != 0)
			fail_msg("%zu: %s: %s", i, rows[i][0], find(&m, pre, "10.1.1.1:1"));
	}
}

#define H2   "\2h2"
#define HTTP "\10http/1.1"

static void exact_then_wildcard_then_any_then_nobody(void **state)
{
	static const char *const rows[][3] = {
		{"a.example.org", "", "exact"},
		{"a.example.org", H2, "exact"},
		{"c.example.org", "", "wild"},
		{"c.example.com", H2, "wild"},
		/* A star stands for one label. */
		{"x.c.example.org", "", "none"},
		{"x.c.example.org", H2, "any"},
		{"x.a.example.org", "", "deep"},
		{"example.org", "", "none"},
		/* Of several routes for a name, the first one with an offered protocol is taken. */
		{"b.example.org", H2, "h2"},
		{"b.example.org", HTTP, "other"},
		{"b.example.org", "", "other"},
		{"one", "", "other"},
		/* If there is none, the wildcards are searched. */
		{"d.example.org", H2, "h2"},
		{"d.example.org", HTTP, "wild"},
		{"", "", "none"},
		{"", H2, "any"},
		{"", HTTP, "none"},
		/* The patterns of routes are not valid host names. */
		{"*", "", "none"},
		{"*", H2, "any"},
		{".example.org", "", "none"},
		{".", "", "none"},
	};

	check_names("sni: [{name: exact, names: [A.example.org], " B "},"
		    "{name: wild, names: ['*.example.org', '*.Example.com'], " B "},"
		    "{name: h2, names: [b.example.org, d.example.org], alpn: [h2, h2c], " B "},"
		    "{name: other, names: [b.example.org, one], " B "},"
		    "{name: deep, names: [x.a.example.org], " B "},"
		    "{name: any, names: ['*'], alpn: [h2], " B "}]",
		    rows, LB_ARRAY_SIZE(rows));
}

#define NAMED(name) "{names: ['" name "'], " B "},"

static void two_stars_stand_for_any_text_and_the_longest_match_wins(void **state)
{
	static const char *const rows[][3] = {
		{"a.example.org", "", "a.example.org"},
		{"b.example.org", "", "*.example.org"},
		{"x.y.b.example.org", "", "**.b.example.org"},
		{"x.ab.example.org", "", "**.Example.org"},
		{"mail.a.example.org", "", "**.Example.org"},
		{"example.org", "", "**example.org"},
		{"myexample.org", "", "**example.org"},
		{"h2.org", "", "**org"},
		{"org", "", "**org"},
		{"mail.example.org.net", "", "Mail.**"},
		{"mail", "", "m**"},
		{"m", "", "m**"},
		{"a.test.net", "", "**Test**"},
		{"test", "", "**Test**"},
		{"rg", "", "**"},
		{"", "", "*"},
	};

	check_names("sni: [" NAMED("*") NAMED("**") NAMED("**Test**") NAMED("m**") NAMED("Mail.**")
			    NAMED("**org") NAMED("**example.org") NAMED("**.Example.org")
				    NAMED("**.b.example.org") NAMED("*.example.org") NAMED(
					    "a.example.org") "{names: ['**h2.org'], alpn: [h2], " B
							     "}]",
		    rows, LB_ARRAY_SIZE(rows));
}

static void in_routes_the_first_match_wins_and_termination_counts_the_agreed_protocol(void **state)
{
	static const char *const rows[][3] = {
		{"a.org", HTTP, "agreed"}, {"a.org", HTTP H2, "offered"}, {"a.org", H2, "**.org"},
		{"b.net", "", "either"},   {"c.net", H2, "either"},       {"c.net", "", "r"},
		{"d.net", "", "refused"},
	};

	check_names(B ", tls: {cert: c, alpn: [h2, http/1.1]}, routes: ["
		      "{name: agreed, alpn: [http/1.1], " B "},"
		      "{name: offered, alpn: [http/1.1], tls: {enabled: false}, " B
		      "}," NAMED("**.org") NAMED(
			      "a.org") "{names: [d.net], refuse: true},"
				       "{name: either, match: [{names: [b.net.]}, {alpn: [h2]}], " B
				       "}]",
		    rows, LB_ARRAY_SIZE(rows));
}

static void the_router_waits_only_while_the_first_open_route_needs_data(void **state)
{
	static const struct {
		const char *client, *data;
		bool ended;
		const char *result;
	} rows[] = {
		{"10.9.0.1:1", "", false, "near"},      {"[2001:db8::1]:1", "", false, "near"},
		{"10.1.0.1:1", "", false, "bytes?"},    {"10.1.0.1:1", "", true, "ssh"},
		{"10.1.0.1:1", "SSH", false, "bytes?"}, {"10.1.0.1:1", "SSH", true, "other"},
		{"10.1.0.1:1", "SSH-", false, "ssh"},   {"10.1.0.1:1", "G", false, "other"},
		{"10.2.0.1:1", "G", false, "bytes?"},   {"10.2.0.1:1", "GE8", false, "vpn"},
		{"10.1.0.1:1", "\26", false, "hello?"}, {"10.1.0.1:1", "\26", true, "other"},
	};
	LB_AUTO(unmake)
	struct made m = make(
		"routes: [{name: near, clients: [10.9.0.0/16, '2001:db8::/32'], " B "},"
		"{name: ssh, match: [{first_bytes: [SSH-]}, {sends: nothing}], " B "},"
		"{name: vpn, clients: [10.2.0.1], first_bytes_hex: ['38'], first_bytes_at: 2, " B
		"}, {name: other, sends: other, " B "}]");

	assert_int_equal(m.warnings, 0);
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++) {
		const char *data = rows[i].data;
		const struct lb_preread pre = {.data = (const uint8_t *)data,
					       .len = strlen(data),
					       .ended = rows[i].ended,
					       .may_be_hello =
						       !rows[i].ended && (!*data || *data == 22)};

		if (strcmp(find(&m, pre, rows[i].client), rows[i].result) != 0)
			fail_msg("%zu: %s", i, find(&m, pre, rows[i].client));
	}
}

static void a_route_behind_one_that_takes_all_its_clients_gets_a_warning(void **state)
{
	static const struct {
		const char *early, *late;
		bool hidden;
	} rows[] = {
		{"retries: 1", "sends: tls", true},
		{"sends: tls", "retries: 1", false},
		{"sends: tls", "names: [a.org]", true},
		{"sends: other", "names: [a.org]", false},
		{"sends: [tls, other]", "sends: other", true},
		{"names: ['*']", "alpn: [h2]", true},
		{"names: ['*']", "clients: [10.0.0.1]", false},
		{"names: ['**']", "names: ['*']", false},
		{"names: ['*.org']", "names: [A.org, b.org]", true},
		{"names: ['*.org']", "names: [a.org, a.b.org]", false},
		{"names: ['*.org']", "names: ['**.org']", false},
		{"names: ['**.org']", "names: ['*.org']", true},
		{"names: ['a**']", "names: ['ab**']", true},
		{"names: [a.org], alpn: [h2]", "names: [a.org]", false},
		{"clients: [10.0.0.0/8]", "clients: [10.1.0.0/16], sends: tls", true},
		{"clients: [10.1.0.0/16]", "clients: [10.0.0.0/8]", false},
		{"first_bytes: [ab]", "first_bytes_hex: ['616263']", true},
		{"first_bytes: [ab]", "first_bytes: [ab], first_bytes_at: 1", false},
		{"match: [{alpn: [a]}, {alpn: [b]}]", "match: [{alpn: [b]}, {alpn: [a]}]", true},
		{"alpn: [a]", "match: [{alpn: [b]}, {alpn: [a]}]", false},
		{"clients: [10.0.0.1], match: [{alpn: [a]}]", "alpn: [a]", false},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++) {
		char keys[256];
		struct made m;

		snprintf(keys, sizeof(keys), "routes: [{name: a, %s, " B "}, {name: b, %s, " B "}]",
			 rows[i].early, rows[i].late);
		m = make(keys);
		if (m.warnings != rows[i].hidden)
			fail_msg("%s", keys);
		unmake(&m);
	}
}

static void the_last_of_the_most_routes_is_found(void **state)
{
	static const char *const rows[][3] = {{"b1023.org", "", "1023"}, {"b1024.org", "", "none"}};
	LB_AUTO_FREE char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	fputs("routes: [", out);
	for (unsigned int i = 0; i < LB_ROUTES_MAX; i++)
		fprintf(out,
			"{name: '%u', match: [{names: [a%u.org]}, {names: [b%u.org]}], " B "},", i,
			i, i);
	fputs("]", out);
	assert_int_equal(fclose(out), 0);
	check_names(text, rows, LB_ARRAY_SIZE(rows));
}

static void only_checks_of_routes_that_pass_tls_through_use_tls(void **state)
{
	LB_AUTO(unmake)
	struct made m =
		make(B ", health_check: {protocol: http}, routes: [{names: [a.org], " B "},"
		       "{names: [b.org], tls: {cert: c}, " B "}, {name: c, sends: other, " B "}]");

	for (size_t i = 0; i < 4; i++)
		assert_int_equal(m.rules[i].config->health_check.tls, i == 1);
}

static void a_rule_without_routes_has_only_its_own_choice(void **state)
{
	LB_AUTO(unmake) struct made m = make(B);

	assert_false(lb_router_has_routes(m.router));
	assert_ptr_equal(lb_router_choice(m.router, m.rules)->rule, m.rules);
	assert_null(lb_router_choice(m.router, m.rules + 1));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(exact_then_wildcard_then_any_then_nobody),
		cmocka_unit_test(two_stars_stand_for_any_text_and_the_longest_match_wins),
		cmocka_unit_test(
			in_routes_the_first_match_wins_and_termination_counts_the_agreed_protocol),
		cmocka_unit_test(the_router_waits_only_while_the_first_open_route_needs_data),
		cmocka_unit_test(a_route_behind_one_that_takes_all_its_clients_gets_a_warning),
		cmocka_unit_test(the_last_of_the_most_routes_is_found),
		cmocka_unit_test(only_checks_of_routes_that_pass_tls_through_use_tls),
		cmocka_unit_test(a_rule_without_routes_has_only_its_own_choice),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
