/* SPDX-License-Identifier: MIT */
/* Seeded random files. With `defaults`, each rule must mean what it means when imported alone. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "config/schema/schema.h"
#include "import/promises.h"

#define FILES     40
#define RULES_MAX 6

static const char *const lines[] = {
	"default-server check",
	"default-server inter 3s fall 2",
	"default-server send-proxy",
	"default-server on-marked-down shutdown-sessions",
	"default-server maxconn 7",
	"option httpchk GET /up",
	"option redis-check",
	"option redispatch",
	"option tcpka",
	"balance leastconn",
	"retries 1",
	"timeout server 1m",
	"timeout connect 2s",
	"stick-table type ip size 1k\n stick on src",
	"tcp-request connection reject if { src 10.9.0.0/16 }",
};

static uint64_t seed = 56;

static struct imported import_text(const char *text)
{
	struct imported i = import_bytes(text, strlen(text));

	if (broken_promise(&i) || !i.config)
		fail_msg("%s\n%s%s", text, i.remarks, i.problem);
	return i;
}

/* Writes a proxy with the lines that have a bit in <chosen>. */
static void write_proxy(char *to, size_t size, size_t number, uint64_t chosen)
{
	LB_AUTO_FCLOSE FILE *out = fmemopen(to, size, "w");

	fprintf(out, "listen l%zu\n bind :%zu\n", number, 80 + number);
	for (size_t i = 0; i < LB_ARRAY_SIZE(lines); i++)
		if (chosen >> i & 1)
			fprintf(out, " %s\n", lines[i]);
	fputs(" server a 10.0.0.1:80\n server b 10.0.0.2:80\n", out);
}

static char *meaning_of(const struct lb_rule_config *rule)
{
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	lb_schema_print(&lb_schema_rule, rule, out);
	fclose(out);
	return text;
}

/* A disabled mapping may inherit any keys, which have no effect. */
static void assert_same_meaning(struct lb_rule_config got, const struct lb_rule_config *alone)
{
	LB_AUTO_FREE char *expected = meaning_of(alone), *text = NULL;

	if (!got.health_check.enabled && !alone->health_check.enabled)
		got.health_check = alone->health_check;
	if (!got.sticky.enabled && !alone->sticky.enabled)
		got.sticky = alone->sticky;
	text = meaning_of(&got);
	assert_string_equal(text, expected);
}

static void defaults_change_no_rule(void **state)
{
	int switched_off = 0;

	for (int file = 0; file < FILES; file++) {
		uint64_t usual = lb_random_next(&seed);
		size_t count = 2 + lb_random_next(&seed) % (RULES_MAX - 1);
		char proxies[RULES_MAX][1024], text[sizeof(proxies)], *end = text;
		struct imported all;

		for (size_t i = 0; i < count; i++) {
			uint64_t odd = lb_random_next(&seed);

			write_proxy(proxies[i], sizeof(proxies[i]), i, usual ^ (odd & odd >> 32));
			end = stpcpy(end, proxies[i]);
		}
		all = import_text(text);
		assert_non_null(strstr(all.yaml, "\ndefaults:\n"));
		switched_off += strstr(all.yaml, "health_check: {enabled: false}") != NULL;
		for (size_t i = 0; i < count; i++) {
			struct imported alone = import_text(proxies[i]);

			assert_same_meaning(all.config->rules[i], alone.config->rules);
			imported_fini(&alone);
		}
		imported_fini(&all);
	}
	assert_true(switched_off > 0);
}

static void a_block_that_most_rules_have_is_written_once(void **state)
{
	struct imported got = import_text("defaults\n option httpchk GET /up\n"
					  "listen a\n bind :1\n server s 10.0.0.1:80 check\n"
					  "listen b\n bind :2\n server s 10.0.0.1:80 check fall 9\n"
					  "listen c\n bind :3\n server s 10.0.0.1:80 check\n"
					  "listen d\n bind :4\n server s 10.0.0.1:80\n");
	const char *rules = strstr(got.yaml, "\nrules:");

	assert_null(strstr(rules, "/up"));
	assert_null(strstr(rules, "timeouts"));
	assert_non_null(strstr(rules, "health_check: {fall: 9}"));
	assert_false(got.config->rules[3].health_check.enabled);
	imported_fini(&got);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(defaults_change_no_rule),
		cmocka_unit_test(a_block_that_most_rules_have_is_written_once),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
