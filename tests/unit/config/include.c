/* SPDX-License-Identifier: MIT */
/* `include`, `defaults`, `!env` and merge keys, with files in a folder of the test's own. */
#include "config/include.h"

#include <errno.h>
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/stat.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "support.h"

#define RULE(name, port, more) \
	"{name: " name ", listen: ':" port "', backends: ['10.0.0.1:1']" more "}"
#define ONE(more) "rules: [" RULE("a", "1", more) "]\n"

static struct lb_config *config;
static char *said;

static void put(const char *path, const char *text)
{
	LB_AUTO_FCLOSE FILE *out = fopen(path, "we");

	assert_non_null(out);
	fputs(text, out);
}

/* Loads <text> as lb.yaml. Sets <config>, which is NULL after an error, and <said>. */
static void load(const char *text)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};

	put("lb.yaml", text);
	lb_config_free(&config);
	free(said);
	(void)lb_config_load(&config, "lb.yaml", NULL, &notices);
	said = listed(&notices);
}

static void accepted(const char *text)
{
	load(text);
	assert_string_equal(said, "");
	assert_non_null(config);
}

/* <text> must get exactly one message, which has <part>. */
static void told(const char *text, const char *part)
{
	load(text);
	if (!strstr(said, part) || strchr(said, '\n')[1])
		fail_msg("expected `%s`, found `%s`", part, said);
	assert_int_equal(config != NULL, strstr(said, "warning: ") != NULL);
}

static void defaults_are_merged_key_by_key(void **state)
{
	accepted(
		"defaults: {timeouts: {connect_ms: 2s, idle_ms: 8h}, deny_list: [10.1.0.0/16],\n"
		"  health_check: {protocol: redis, password_file: /none}, proxy_protocol: v2,\n"
		"  sticky: {enabled: false, ttl_ms: 7s}, on_down: keep}\nrules:\n"
		"- " RULE(
			"a", "1",
			", timeouts: {connect_ms: 1s}, health_check: {password: x}, sticky: "
			"{max_clients: 9}, deny_list: []") "\n"
							   "- " RULE(
								   "b", "2",
								   ", protocol: udp, health_check: "
								   "{enabled: false}") "\n");
	assert_int_equal(config->rules[0].timeouts.connect_ms, 1000);
	assert_int_equal(config->rules[0].timeouts.idle_ms, 8 * 3600 * 1000);
	assert_true(config->rules[0].health_check.enabled && config->rules[0].sticky.enabled);
	assert_int_equal(config->rules[0].sticky.ttl_ms, 7000);
	assert_int_equal(config->rules[0].deny_list_count, 0);
	assert_int_equal(config->rules[1].deny_list_count, 1);
	assert_false(config->rules[1].health_check.enabled || config->rules[1].sticky.enabled);
	assert_true(config->rules[0].proxy_protocol && !config->rules[1].proxy_protocol);
}

#define TWO(more) "\nrules: [" RULE("a", "1", more) ", " RULE("b", "2", "") "]\n"

static void a_mistake_in_defaults_is_told_once(void **state)
{
	told("defaults: {retries: x}" TWO(""), "1:21: defaults.retries: expected");
	told("defaults: {retries: x}\n" ONE(", retries: 1"), "1:21: defaults.retries: expected");
	told("defaults: {retrys: 1}" TWO(""), "1:12: defaults.retrys: unknown key");
	told("defaults: {name: x}" TWO(""), "defaults.name: cannot be shared");
	told("defaults: [1]" TWO(""), "defaults: expected a mapping");
	told("defaults: {rate_limit: {burst: 5}}" TWO(", rate_limit: {requests_per_second: 1}"),
	     "(in rule b)");
	told("defaults: {health_check: {path: /x}}" TWO(""),
	     "defaults.health_check.path: does nothing");
	accepted("defaults: {health_check: {protocol: http, path: /x}}" TWO(
		", health_check: {protocol: tcp}"));
}

static void a_variable_stays_one_value_and_secret(void **state)
{
	static const char sent[] = "\x84{a: b}, \\n$x\r\n\0$";
	LB_AUTO_FREE char *text = NULL;

	setenv("LB_N", "7", 1);
	setenv("LB_EMPTY", "", 1);
	setenv("LB_ODD", "{a: b}, \\n$x", 1);
	accepted(ONE(", retries: !env LB_N, timeouts: {idle_ms: !env '${LB_EMPTY:-3}${LB_N:-1}s'},"
		     " health_check: {send: !env \"\\x84${LB_ODD}\\r\\n\\0$$\"}"));
	assert_int_equal(config->rules[0].retries, 7);
	assert_int_equal(config->rules[0].timeouts.idle_ms, 37000);
	assert_int_equal(config->rules[0].health_check.send.size, sizeof(sent) - 1);
	assert_memory_equal(config->rules[0].health_check.send.data, sent, sizeof(sent) - 1);
	text = printed(config);
	assert_null(strstr(text, "a: b"));
	load(text);
	assert_non_null(config);
	assert_memory_equal(config->rules[0].health_check.send.data, sent, sizeof(sent) - 1);
	told(ONE(", health_check: {send_hex: !env LB_ODD}"), "found another text");
	told("rules: [" RULE("'${LB_N}'", "1", "") "]", "taken as written");
	assert_string_equal(config->rules[0].name, "${LB_N}");
}

#define LISTEN(address) "rules: [{name: a, listen: !env '" address "', backends: ['10.0.0.1:1']}]"

static void an_empty_variable_opens_no_port_to_all_addresses(void **state)
{
	setenv("LB_EMPTY", "", 1);
	setenv("LB_BLANK", " ", 1);
	told(LISTEN("${LB_EMPTY}:${LB_UNSET:-80}"), "LB_EMPTY is empty");
	assert_null(config);
	load(LISTEN("[${LB_EMPTY}]:80"));
	assert_null(config);
	load(LISTEN("${LB_BLANK}:80"));
	assert_null(config);
	accepted(LISTEN("${LB_EMPTY:-}:80"));
	told(ONE(", health_check: {send: !env \"\\x84${LB_EMPTY}\"}"), "warning: !env");
}

static void mistakes_with_variables_are_errors(void **state)
{
	setenv("LB_BYTES", "\xff", 1);
	told(ONE(", retries: !env LB_UNSET"), "LB_UNSET is not set");
	told(ONE(", retries: !env LB_BYTES"), "UTF-8");
	told(ONE(", retries: !env $A"), "expected ${NAME}");
	told(ONE(", retries: !env '${A:-1'"), "no closing");
	told(ONE(", retries: !env '${A:-${B}}'"), "cannot have variables");
	told(ONE(", retries: !env [A]"), "takes a text");
}

static void folders_and_globs_are_read_in_name_order(void **state)
{
	static const char *const ways[] = {"include: d", "include: 'd/*'", "include: ['d*/']",
					   "include: ['[d]/a.yml', d/b.yaml, 'd/*.none']"};

	assert_int_equal(mkdir("d", 0700), 0);
	put("d/b.yaml", "include: ../more\nrules: [" RULE("b", "2", "") "]\n---\n");
	put("d/a.yml", ONE(""));
	put("d/c.yaml", "# nothing\n");
	put("d/.a.yaml", "broken");
	put("d/a.yaml.dpkg-old", "broken");
	put("more", "defaults: {retries: 9}");
	for (size_t i = 0; i < LB_ARRAY_SIZE(ways); i++) {
		accepted(ways[i]);
		assert_int_equal(config->rules_count, 2);
		assert_string_equal(config->rules[1].name, "b");
		assert_int_equal(config->rules[0].retries, 9);
	}
}

static void messages_name_the_included_file(void **state)
{
	put("x", "\nrules: [" RULE("b", "2", ",\n retries: x") "]");
	told("include: x\n" ONE(""), "x:3:11: rules[0].retries: expected");
	put("x", "workers: 1");
	told("include: x\nworkers: 2\n" ONE(""), "x:1:1: workers: is in lb.yaml:2 already");
	told("include: [x, ./x]\n" ONE(""), "./x is included already");
	told("include: missing\n" ONE(""), "1:10: include: missing cannot be read");
	put("x", "\nworkers: !env LB_UNSET");
	told("include: x\n" ONE(""), "x:2:10: !env:");
}

static void circles_pipes_and_excess_are_refused(void **state)
{
	put("x", "include: lb.yaml");
	told("include: x", "x:1:10: include: a circle");
	assert_int_equal(truncate("x", LB_YAML_BYTES_MAX), 0);
	told("include: x", "too large");
	assert_int_equal(mkfifo("pipe", 0600), 0);
	told("include: pipe", "not a regular file");
	assert_int_equal(mkdir("many", 0700), 0);
	for (unsigned int i = 0; i <= LB_CONFIG_FILES_MAX; i++) {
		char path[32];

		snprintf(path, sizeof(path), "many/%u.yml", i);
		put(path, "");
	}
	told("include: many", "more than 4096 files");
}

#define ANCHORS                                                                                \
	"x-a: &a {timeouts: &t {connect_ms: 2s, idle_ms: 8h}}\nx-b: &b {timeouts: {drain_ms: " \
	"1s}}\n"

static void keys_that_a_merge_drops_are_named(void **state)
{
	told(ANCHORS ONE(", <<: *a, timeouts: {connect_ms: 1s}"), "drops idle_ms;");
	told(ANCHORS ONE(", <<: [*a, *b]"), "drops drain_ms;");
	told(ANCHORS ONE(", <<: *a, <<: *b"), "<<: [*first, *second]");
	accepted(ANCHORS ONE(", <<: *a, timeouts: {<<: *t, connect_ms: 1s}"));
}

static void only_empty_documents_may_follow(void **state)
{
	accepted(ONE("") "---\n# end\n---\n");
	told(ONE("") "---\n---\na: 1", "3:1: a second document");
}

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *at)
{
	return remove(path);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(defaults_are_merged_key_by_key),
		cmocka_unit_test(a_mistake_in_defaults_is_told_once),
		cmocka_unit_test(a_variable_stays_one_value_and_secret),
		cmocka_unit_test(an_empty_variable_opens_no_port_to_all_addresses),
		cmocka_unit_test(mistakes_with_variables_are_errors),
		cmocka_unit_test(folders_and_globs_are_read_in_name_order),
		cmocka_unit_test(messages_name_the_included_file),
		cmocka_unit_test(circles_pipes_and_excess_are_refused),
		cmocka_unit_test(keys_that_a_merge_drops_are_named),
		cmocka_unit_test(only_empty_documents_may_follow),
	};
	char folder[] = "/tmp/lb-include-XXXXXX";
	int failed;

	if (!mkdtemp(folder) || chdir(folder))
		return 1;
	failed = cmocka_run_group_tests(tests, NULL, NULL);
	lb_config_free(&config);
	free(said);
	return nftw(folder, remove_one, 8, FTW_DEPTH | FTW_PHYS) ? 1 : failed;
}
