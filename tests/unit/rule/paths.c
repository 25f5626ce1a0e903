/* SPDX-License-Identifier: MIT */
/* Which forwarding paths the keys of a rule allow, and which reason is reported of several. */
#include "rule/paths.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "../config/support.h"
#include "backend/balance/method.h"
#include "base/cleanup.h"
#include "config/load.h"
#include "config/schema/schema.h"

#define TLS       "backend_tls: {enabled: true}, "
#define BANDWIDTH "bandwidth_limit: {client: {upload_per_sec: 1MB}}, "
#define BYPASS    "same_host_bypass: true, "
#define SNI       "sni: [{names: [a.test], backends: ['10.0.0.2:80']}], "
#define PROXY     "accept_proxy_protocol: [10.0.0.9], "
#define CLIENTS   "client_connection_limit: 5, "
#define CLUSTER   "backend_connection_limit: 5, connection_limits: {cluster: true}, "

/* The linker takes this in place of the real method. It says nothing about the kernel. */
const struct lb_balance_ops lb_balance_random_two = {.fallback = LB_BALANCE_BY_LOAD};

/* A rule with <keys>, and each of its SNI routes, gives <want> for sockmap, graft and nat. */
static void assert_whys(const char *keys, const char *want)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	struct lb_config_notices notices = {0};
	char text[1024];

	snprintf(text, sizeof(text),
		 "cluster: {bind_addr: '127.0.0.1:7946', insecure: true}\n"
		 "rules: [{%s name: r, listen: ':80', backends: ['10.0.0.1:80']}]\n",
		 keys);
	config = loaded(text, &notices);
	lb_config_notices_fini(&notices);
	for (size_t i = 0; i < config->rules_count + config->sni_routes_count; i++) {
		const struct lb_rule_config *rule = i ? &config->sni_routes[i - 1] : config->rules;

		assert_int_equal(lb_rule_why_not(rule, LB_CARRIER_RELAY), LB_WHY_NONE);
		snprintf(text, sizeof(text), "%s %s %s",
			 lb_why_word(lb_rule_why_not(rule, LB_CARRIER_SOCKMAP)),
			 lb_why_word(lb_rule_why_not(rule, LB_CARRIER_GRAFT)),
			 lb_why_word(lb_rule_why_not(rule, LB_CARRIER_NAT)));
		if (strcmp(text, want) != 0)
			fail_msg("%s gives \"%s\", not \"%s\"", keys, text, want);
	}
}

/*
 * A block with a reason of its own speaks for all keys in it. So does `tls_settings`, which borrows
 * the keys of such a block.
 */
static void assert_keys_name_paths(const struct lb_schema_block *block)
{
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];

		if (key->block && !key->why && strcmp(key->name, "tls_settings") != 0)
			assert_keys_name_paths(key->block);
		else if (!key->paths)
			fail_msg("`%s` needs EVERY_PATH or UP_TO() in config/schema/rule.c",
				 key->name);
		else if ((key->paths < LB_CARRIER_MAX_) != (key->why != LB_WHY_NONE))
			fail_msg("`%s` needs a reason if, and only if, it leaves out a path",
				 key->name);
	}
}

static void every_key_of_a_rule_names_its_paths(void **state)
{
	assert_keys_name_paths(&lb_schema_rule);
}

static void acceleration_allows_its_path_and_the_slower_ones(void **state)
{
	assert_whys("", "none none none");
	assert_whys("acceleration: nat,", "none none none");
	assert_whys("acceleration: graft,", "none none configured");
	assert_whys("acceleration: sockmap,", "none configured configured");
	assert_whys("acceleration: relay,", "configured configured configured");
}

static void a_key_keeps_the_rule_off_the_paths_that_ignore_it(void **state)
{
	assert_whys("tls: {cert: a.pem},", "tls tls tls");
	assert_whys(TLS, "tls tls tls");
	assert_whys(BANDWIDTH, "none limited limited");
	assert_whys("bandwidth_limit: {backend: {download_per_sec: 1MB}},", "none limited limited");
	assert_whys("bandwidth_limit: {enabled: true},", "none none limited");
	assert_whys("accept_proxy_protocol: [10.0.0.0/8],", "none none proxy_protocol");
	assert_whys("rate_limit: {connections_per_second: 9, cluster: true},", "none none none");
}

static void defaults_and_disabled_blocks_are_no_obstacle(void **state)
{
	assert_whys("proxy_protocol: off, client_connection_limit: 0, sni: [],", "none none none");
	assert_whys("tls: {enabled: false, cert: a.pem},", "none none none");
	assert_whys("rate_limit: {enabled: false, cluster: true},", "none none none");
	assert_whys("rate_limit: {connections_per_second: 9},", "none none none");
	assert_whys("bandwidth_limit: {enabled: false, client: {upload_per_sec: 1MB}},",
		    "none none none");
}

static void the_reasons_have_an_order(void **state)
{
	assert_whys(CLUSTER, "none none none");
	assert_whys(CLUSTER CLIENTS, "none none none");
	assert_whys(CLUSTER CLIENTS PROXY, "none none proxy_protocol");
	assert_whys(CLUSTER CLIENTS PROXY SNI, "none none sni");
	assert_whys(CLUSTER CLIENTS PROXY SNI BYPASS, "none none same_host");
	assert_whys(CLUSTER CLIENTS PROXY SNI BYPASS BANDWIDTH, "none limited limited");
	assert_whys(CLUSTER CLIENTS PROXY BYPASS BANDWIDTH TLS, "tls tls tls");
	assert_whys(TLS "acceleration: graft,", "tls tls configured");
}

static void a_method_that_says_nothing_stays_off_nat(void **state)
{
	assert_whys("balance: source_hash,", "none none none");
	assert_whys("balance: random_two,", "none none balance");
	assert_whys("balance: random_two," SNI, "none none sni");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(every_key_of_a_rule_names_its_paths),
		cmocka_unit_test(acceleration_allows_its_path_and_the_slower_ones),
		cmocka_unit_test(a_key_keeps_the_rule_off_the_paths_that_ignore_it),
		cmocka_unit_test(defaults_and_disabled_blocks_are_no_obstacle),
		cmocka_unit_test(the_reasons_have_an_order),
		cmocka_unit_test(a_method_that_says_nothing_stays_off_nat),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
