/* SPDX-License-Identifier: MIT */
/* A load that builds on an earlier configuration gives the same result as one that does not. */
#include "config/reuse.h"

#include <glob.h>
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "rounds.h"
#include "support.h"

#define RULES 6
#define STEPS RANDOM_ROUNDS(3000)

static char folder[] = "/tmp/lb-reuse-XXXXXX";
static char samples[PATH_MAX];

static void put(const char *path, const char *text)
{
	LB_AUTO_FCLOSE FILE *out = fopen(path, "we");

	assert_non_null(out);
	fputs(text, out);
}

/* Prints what the canonical form leaves out. */
static void print_derived(const struct lb_rule_config *rule, FILE *out)
{
	fprintf(out, "%s: %zu addresses, %zu denied, udp %d %d,", rule->name, rule->addresses_count,
		rule->deny_file.count, rule->resolve.udp, rule->health_check.by_datagram);
	for (size_t i = 0; i < LB_CARRIER_MAX_; i++)
		fprintf(out, " %d", rule->obstacle[i]);
	for (size_t i = 0; i < rule->backends_count; i++)
		fprintf(out, " origin %d", rule->backends[i].origin);
	fprintf(out, ", %s, %s\n", rule->listen_text ?: "-",
		lb_health_check_password(&rule->health_check) ?: "-");
}

/* Loads, and returns all that can be seen of the result. The caller frees that. */
static char *outcome(struct lb_config **config, const struct lb_config_origin *origin)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	int err = lb_config_load_from(config, origin, NULL, &notices);
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	assert_non_null(out);
	lb_config_notices_print(&notices, origin->path, out);
	if (!err)
		lb_config_print(*config, out);
	for (size_t i = 0; !err && i < lb_config_all_count(*config); i++)
		print_derived(lb_config_all_at(*config, i), out);
	assert_int_equal(fclose(out), 0);
	return text;
}

/*
 * Loads <origin> with and without *config, and compares. The result replaces *config, unless it is
 * refused. Returns the number of shared rules.
 */
static size_t reload_from(struct lb_config **config, struct lb_config_origin origin)
{
	LB_AUTO(lb_config_free) struct lb_config *plain = NULL;
	LB_AUTO_FREE char *expected = outcome(&plain, &origin);
	LB_AUTO_FREE char *found = NULL;
	struct lb_config *fresh = NULL;
	size_t shared = 0;

	origin.before = *config;
	found = outcome(&fresh, &origin);
	assert_string_equal(found, expected);
	if (!fresh)
		return 0;
	for (size_t i = 0; i < fresh->rules_count; i++)
		shared += fresh->rules[i].is_reused;
	lb_config_free(config);
	*config = fresh;
	return shared;
}

static size_t reload(struct lb_config **config, const char *text)
{
	put("lb.yaml", text);
	return reload_from(config, (struct lb_config_origin){.path = "lb.yaml"});
}

#define RULE(name, more) \
	"- {name: r" name ", listen: ':" name "', backends: ['10.0.0.1:1']" more "}\n"

static void only_the_changed_rule_is_read_again(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;

	assert_int_equal(reload(&config, "rules:\n" RULE("1", "") RULE("2", "")), 0);
	assert_int_equal(reload(&config, "rules:\n" RULE("2", "") RULE("1", "")), 2);
	assert_int_equal(reload(&config, "rules:\n" RULE("1", "") RULE("2", ", retries: 7")), 1);
	assert_int_equal(reload(&config, "acceleration: relay\nrules:\n" RULE("1", "")), 0);
	assert_int_equal(config->rules[0].acceleration, LB_ACCELERATION_RELAY);
}

static void a_key_that_moves_into_an_anchor_is_a_change(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;

	reload(&config, "rules:\n" RULE("1", ", protocol: udp, on_down: keep"));
	assert_int_equal(config->rules[0].on_down, LB_ON_DOWN_KEEP);
	reload(&config, "x-a: &a {on_down: keep}\nrules:\n" RULE("1", ", protocol: udp, <<: *a"));
	assert_int_equal(config->rules[0].on_down, LB_ON_DOWN_RESET);
}

/* The number of an interface, and the system's CA certificates, change while the text stays. */
static void rules_that_depend_on_the_host_are_not_shared(void **state)
{
	static const char *const texts[] = {
		"rules: [{name: a, listen: '[fe80::1%lo]:1', backends: ['10.0.0.1:1']}]",
		"rules:\n" RULE("1", ", backend_tls: {name: a.example}"),
		"rules:\n" RULE("1", ", health_check: {tls_settings: {name: a.example}}"),
		"rules: [{name: a, listen: ':1', health_check: {enabled: true},\n"
		"  backends: [{addr: '10.0.0.1:1', check: {tls_settings: {name: a.example}}}]}]",
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++) {
		LB_AUTO(lb_config_free) struct lb_config *config = NULL;

		reload(&config, texts[i]);
		assert_non_null(config);
		assert_int_equal(reload(&config, texts[i]), 0);
	}
}

/* The samples have nearly every key and message, and every form that YAML has for them. */
static void each_sample_loads_alike_after_itself_and_after_another(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	LB_AUTO(globfree) glob_t found = {0};
	size_t shared = 0;

	assert_int_equal(glob(samples, 0, NULL, &found), 0);
	for (size_t i = 0; i < 3 * found.gl_pathc; i++)
		shared += reload_from(&config,
				      (struct lb_config_origin){.path = found.gl_pathv[i / 3]});
	assert_true(shared > 20);
}

/* --- random changes --------------------------------------------------------------------------- */

static const char *const tops[] = {
	"",
	"acceleration: relay\n",
	"defaults: {retries: 1}\n",
	"defaults: {retries: 2, health_check: {protocol: tcp, interval_ms: 3s}}\n",
	"defaults: {timeouts: {connect_ms: 5}}\n",
	"workers: 3\n",
};

static const char *const bodies[] = {
	"backends: ['10.0.0.1:1']",
	"backends: ['10.0.0.2:1', '10.0.0.1:1']",
	"backends: ['10.0.0.1:1', '10.0.0.1:1']",
	"backends: [{addr: 10.0.0.1:1}, {addr: 10.0.0.3:1}]",
	"backends: [{addr: \"10.0.0.1:1\", weight: 2}], acceleration: graft",
	"backends: &b ['10.0.0.1:1'], sni: [{names: [a.example], backends: *b}]",
	"backends: ['10.0.0.1:1'], protocol: udp",
	"backends: ['10.0.0.1:1'], protocol: udp, on_down: keep",
	"backends: ['10.0.0.1:1'], protocol: udp, <<: *keep",
	"backends: ['10.0.0.1:1'], deny_list_file: denied",
	"backends: ['10.0.0.1:1'], deny_list: [0.0.0.0/0, '::/0']",
	"backends: ['10.0.0.1:1'], health_check: {protocol: redis, password_file: password}",
	"backends: ['10.0.0.1:1'], health_check: {send: \"\\xe4\", expect_pattern: '^a+$'}",
	"backends: ['10.0.0.1:1'], health_check: {send: \"\\u00e4\", expect_pattern: '^a+$'}",
	"backends: ['10.0.0.1:1'], health_check: {protocol: http, path: !env '/${WORD}'}",
};

static uint64_t seed = 1;

static size_t draw(size_t count)
{
	return lb_hash_mix(seed++) % count;
}

/* One file in twenty has a mistake, or a name or address of the first rule. */
static void put_rule(size_t i, bool good)
{
	const size_t mistake = good ? 99 : draw(80);
	char path[16], text[512];

	snprintf(path, sizeof(path), "%zu.yml", i);
	snprintf(text, sizeof(text),
		 "%.*sx-a: &keep {on_down: keep}\nrules: [{name: r%zu, listen: ':%zu', %s%s}]\n",
		 (int)draw(3), "\n\n", mistake == 0 ? 0 : i, mistake == 1 ? 1 : i + 1,
		 bodies[draw(LB_ARRAY_SIZE(bodies))],
		 mistake == 2   ? ", retires: 1"
		 : mistake == 3 ? "]"
				: "");
	put(path, text);
}

static void change_a_file(void)
{
	const size_t what = draw(10);
	char text[256];

	snprintf(text, sizeof(text), "include: '*.yml'\n%s", tops[draw(LB_ARRAY_SIZE(tops))]);
	if (what == 0)
		put("lb.yaml", text);
	else if (what == 1)
		put("denied", draw(2) ? "10.1.0.0/16\n" : "10.1.0.0/16\n10.3.0.0/16\n");
	else if (what == 2)
		put("password", draw(2) ? "one\n" : "two\n");
	else if (what == 3)
		assert_int_equal(setenv("WORD", draw(2) ? "one" : "two", 1), 0);
	else
		put_rule(draw(RULES), false);
}

/* As lbctl does it: the texts in force are loaded again with another list of edits. */
static size_t change_an_edit(struct lb_config **config)
{
	LB_AUTO(lb_config_edits_fini) struct lb_config_edits edits = {0};
	char rule[] = {'r', (char)('0' + draw(RULES)), 0}, addr[] = "10.0.0.1:1";
	struct lb_config_edit edit = {.rule = rule, .addr = addr, .remove = draw(2)};

	addr[strlen("10.0.0.")] += (char)draw(3);
	edit.is_new = !edit.remove;
	assert_int_equal(lb_config_edits_copy(&edits, &(*config)->edits), 0);
	if (edits.count < 2)
		assert_int_equal(lb_config_edits_add(&edits, &edit), 0);
	else if (edits.all[0].remove)
		edits.all[0].is_undone = true;
	else
		lb_config_edits_delete(&edits, 0);
	return reload_from(config, (struct lb_config_origin){.path = "lb.yaml",
							     .texts = &(*config)->inputs,
							     .edits = &edits});
}

static void random_changes_load_alike(void **state)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	size_t shared = 0;

	put("denied", "10.1.0.0/16\n");
	put("password", "one\n");
	assert_int_equal(setenv("WORD", "one", 1), 0);
	for (size_t i = 0; i < RULES; i++)
		put_rule(i, true);
	reload(&config, "include: '*.yml'\n");
	assert_non_null(config);
	for (size_t step = 0; step < STEPS; step++) {
		const struct lb_config_origin origin = {.path = "lb.yaml", .edits = &config->edits};

		change_a_file();
		shared += draw(4) ? reload_from(&config, origin) : change_an_edit(&config);
	}
	print_message("%zu rules were shared in %d loads\n", shared, STEPS);
	assert_true(shared > STEPS / 2);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_the_changed_rule_is_read_again),
		cmocka_unit_test(a_key_that_moves_into_an_anchor_is_a_change),
		cmocka_unit_test(rules_that_depend_on_the_host_are_not_shared),
		cmocka_unit_test(each_sample_loads_alike_after_itself_and_after_another),
		cmocka_unit_test(random_changes_load_alike),
	};
	LB_AUTO_FREE char *top = getcwd(NULL, 0);
	LB_AUTO(globfree) glob_t made = {0};
	int failed;

	if (!top || !mkdtemp(folder) || chdir(folder))
		return 1;
	snprintf(samples, sizeof(samples), "%s/tests/config/*.yaml", top);
	failed = cmocka_run_group_tests(tests, NULL, NULL);
	(void)glob("*", 0, NULL, &made);
	for (size_t i = 0; i < made.gl_pathc; i++)
		(void)unlink(made.gl_pathv[i]);
	return rmdir(folder) ? 1 : failed;
}
