/* SPDX-License-Identifier: MIT */
/* Other spellings give the same configuration as ours, and doubtful ones get their warning. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "config/schema/schema.h"
#include "unit/config/support.h"

#define RULE "rules: [{name: a, listen: ':80', backends: ['b:80']}]"

static char *canonical_of(const char *text)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	LB_AUTO(lb_config_free) struct lb_config *config = loaded(text, &notices);

	assert_int_equal(notices.warnings, 0);
	return printed(config);
}

static void another_spelling_has_the_same_canonical_form(void **state)
{
	static const char *const pairs[][2] = {
		{"rules: {name: a, listen: 80, backends: 'tcp://b:80'}", RULE},
		{"defaults: {balance: rr}\nrules: {name: a, listen: '*:80', backends: {addr: "
		 "'b:80'}}",
		 RULE},
		{"workers: auto\n" RULE, RULE},
		{"admin: {metrics: 'tcp://localhost:9091', page: 'no'}\n" RULE, RULE},
		{"admin: {metrics: 'false'}\n" RULE, "admin: {metrics: off}\n" RULE},
		{"cluster: {insecure: 'true', bind_addr: 'udp://*:79', peers: 'udp://n:79'}\n" RULE,
		 "cluster: {insecure: true, bind_addr: '0.0.0.0:79', peers: ['n:79']}\n" RULE},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(pairs); i++) {
		LB_AUTO_FREE char *theirs = canonical_of(pairs[i][0]);
		LB_AUTO_FREE char *ours = canonical_of(pairs[i][1]);

		assert_string_equal(theirs, ours);
	}
}

static bool means_ours_somewhere(const struct lb_schema_block *block,
				 const struct lb_schema_synonym *s)
{
	for (const struct lb_schema_key *key = block->keys; key < block->keys + block->count;
	     key++) {
		const struct lb_schema_word *w =
			key->words ? lb_schema_word_of(key, s->theirs) : NULL;

		if ((w && !strcmp(w->word, s->ours)) ||
		    (key->block && key->block->count && means_ours_somewhere(key->block, s)))
			return true;
	}
	return false;
}

static void every_synonym_leads_to_a_word_of_a_key(void **state)
{
	for (const struct lb_schema_synonym *s = lb_schema_synonyms; s->theirs; s++)
		if (!means_ours_somewhere(&lb_schema_root, s))
			fail_msg("no key takes %s for %s", s->theirs, s->ours);
}

static void a_doubtful_value_gets_the_right_spelling(void **state)
{
	static const char *const cases[][2] = {
		{"access_log: 'syslog:server=10.0.0.1:514,tag=x'", "\"udp://10.0.0.1:514\""},
		{"access_log: 'tcp@logs:514'", "\"tcp://logs:514\""},
		{"access_log: 10.0.0.1", "\"udp://10.0.0.1\""},
		{"access_log: /dev/log local0", "write syslog"},
		{"access_log: /var/log/lb.log main", "write \"/var/log/lb.log\""},
		{"access_log: $LOGS/lb.log", "!env"},
		{"access_log: {format: json}", "without path"},
		{"admin: {socket: 'unix:///run/a.sock'}", "write \"/run/a.sock\""},
		{"admin: {socket: '127.0.0.1:9999'}", "admin.metrics"},
		{"access_log: /var/log/my logs/lb.log", NULL},
		{"access_log: !env '/var/log/$${NAME}.log'", NULL},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(cases); i++) {
		LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
		struct lb_config *config;
		char text[256];

		snprintf(text, sizeof(text), "%s\n" RULE, cases[i][0]);
		config = loaded(text, &notices);
		lb_config_free(&config);
		if (notices.count != (cases[i][1] != NULL) ||
		    (cases[i][1] && !strstr(notices.items[0].text, cases[i][1])))
			fail_msg("%s: %s", cases[i][0], notices.count ? notices.items[0].text : "");
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(another_spelling_has_the_same_canonical_form),
		cmocka_unit_test(every_synonym_leads_to_a_word_of_a_key),
		cmocka_unit_test(a_doubtful_value_gets_the_right_spelling),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
