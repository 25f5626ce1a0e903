/* SPDX-License-Identifier: MIT */
/*
 * A file that looks closed and is open gets a warning, and one that says what it means gets none.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "config/schema/relations.h"
#include "config/schema/schema.h"

#include "support.h"

#define TO                 "backends: [\"10.0.0.1:1\"]"
#define NAMED              "backends: [{addr: \"10.0.0.1:1\", tls_name: b}]"
#define RULE(keys)         "rules: [{name: r, listen: \":443\", " keys "}]"
#define BELOW(shared, own) "defaults: {" shared "}\n" RULE(own)
#define ROUTE(shared, own) RULE(shared ", sni: [{names: [a.org], " own "}]")
#define AUTH(word)         "{cert: a, client_ca: a, client_auth: " word "}"
#define CHECK(keys)        "health_check: {tls_settings: {" keys "}}"
#define SUITE              "ciphers: TLS_AES_256_GCM_SHA384"

static void an_inherited_key_that_defeats_an_own_one_gets_a_warning(void **state)
{
	static const char *const rows[][2] = {
		{BELOW("tls: " AUTH("optional"), "tls: {client_ca: b}, " TO),
		 "rules[0].tls.client_ca: clients without a certificate are served, because "
		 "tls.client_auth: optional is inherited"},
		{BELOW("tls: " AUTH("optional"), "tls: " AUTH("optional") ", " TO)},
		{BELOW("tls: " AUTH("optional"), "tls: {enabled: no, client_ca: b}, " TO)},
		{BELOW("tls: " AUTH("optional"), TO)},
		{BELOW("tls: " AUTH("none"), "tls: {client_ca: b}, " TO)},
		{ROUTE("tls: " AUTH("optional"), "tls: {client_ca: b}, " TO)},
		{ROUTE("tls: " AUTH("none"), "tls: {client_crl: b}, " TO), "sni[0].tls.client_crl"},
		{"x-a: &a " AUTH("none") "\n" RULE("tls: {<<: *a, client_ca: b}, " TO),
		 "client_auth: none is inherited"},
		{"x-a: &a " AUTH("none") "\n" RULE("tls: {<<: *a, cert: b}, " TO)},
		{BELOW("allow_list_file: a", "allow_list: 10.0.0.1, " TO), "both lists"},
		{BELOW("allow_list: [10.0.0.1]", "allow_list_file: a, " TO), "both lists"},
		{BELOW("allow_list: [10.0.0.1]", "allow_list_file: a, allow_list: [], " TO)},
		{BELOW("backend_tls: {verify_name: no}", "backend_tls: {name: b}, " TO),
		 "any name"},
		{BELOW("backend_tls: {verify_name: yes}", "backend_tls: {name: b}, " TO)},
		{BELOW("backend_tls: {ignore_verify: yes}", "backend_tls: {ca: b}, " TO),
		 "attacker"},
		{BELOW("backend_tls: {name: a}", NAMED), "backends[0].tls_name: another name"},
		{ROUTE("tls: {cert: a}, backend_tls: {name: a}", NAMED), "another name"},
		{ROUTE(CHECK("ignore_verify: true"), CHECK("ca: b") ", " TO), "any certificate"},
		{RULE("tls: {cert: a, client_auth: required}, " TO), "need no certificate"},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++)
		assert_warning(rows[i][0], rows[i][1]);
}

static void an_own_deny_list_that_drops_inherited_entries_gets_a_warning(void **state)
{
	static const char *const rows[][2] = {
		{BELOW("deny_list: [10.0.0.1, 10.0.0.2]", "deny_list: [10.0.0.3, 10.0.0.1], " TO),
		 "rules[0].deny_list: replaces the list in defaults, so 10.0.0.2 no longer"},
		{BELOW("deny_list_file: a", "deny_list_file: b, " TO), "so a no longer applies"},
		{BELOW("deny_list: 10.0.0.1", "deny_list: [10.0.0.3, 10.0.0.1], " TO)},
		{BELOW("deny_list: 10.0.0.1", "deny_list: [], " TO)},
		{BELOW("deny_list_file: a", "deny_list: 10.0.0.3, " TO)},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++)
		assert_warning(rows[i][0], rows[i][1]);
}

static void ciphers_of_tls_1_3_alone_get_a_warning_while_tls_1_2_is_allowed(void **state)
{
	static const char *const rows[][2] = {
		{RULE("tls: {cert: a, " SUITE "}, " TO), "TLS 1.2 gets those of the system"},
		{RULE("tls: {cert: a, min_version: 1.3, " SUITE "}, " TO)},
		{RULE("tls: {cert: a, " SUITE " ECDHE+AESGCM}, " TO)},
		{ROUTE("tls: {cert: a}", "tls: {" SUITE "}, " TO), "sni[0].tls.ciphers"},
		{ROUTE("tls: {cert: a, min_version: 1.3}", "tls: {" SUITE "}, " TO)},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++)
		assert_warning(rows[i][0], rows[i][1]);
}

/* Fails unless rules have a key at <path>, which takes <word> if there is one. */
static void assert_key(const char *const *path, const char *word)
{
	const struct lb_schema_key *key = lb_schema_find(&lb_schema_root, "rules");
	const struct lb_yaml_node node = {.text = (char *)word, .plain = true};

	for (path += !strcmp(*path, "rules"); *path; path++) {
		key = lb_schema_find(key->block, *path);
		assert_non_null(key);
	}
	assert_true(!word || lb_schema_means(key, &node, word));
}

static void the_relations_name_keys_of_the_schema(void **state)
{
	for (const struct lb_schema_displacement *d = lb_schema_displacements; d->block; d++) {
		assert_key((const char *[]){d->block, d->own, NULL}, NULL);
		assert_key((const char *[]){d->block, d->inherited, NULL}, d->word);
	}
	for (const struct lb_schema_defeat *d = lb_schema_defeats; d->effect; d++) {
		assert_key(d->own, NULL);
		assert_key(d->inherited, d->word);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(an_inherited_key_that_defeats_an_own_one_gets_a_warning),
		cmocka_unit_test(an_own_deny_list_that_drops_inherited_entries_gets_a_warning),
		cmocka_unit_test(ciphers_of_tls_1_3_alone_get_a_warning_while_tls_1_2_is_allowed),
		cmocka_unit_test(the_relations_name_keys_of_the_schema),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
