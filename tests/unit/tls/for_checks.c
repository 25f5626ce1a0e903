/* SPDX-License-Identifier: MIT */
/* Which health checks share a TLS context. */
#include "tls/for_checks.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "config/load.h"

static void routes_with_the_same_settings_share_one_context(void **state)
{
	static const char text[] =
		"rules: [{name: r, listen: ':443', health_check: {tls: true}, sni: ["
		"{names: [a.org], backends: ['10.0.0.1:1']}, {names: [b.org], backends: "
		"['10.0.0.2:1']},"
		"{names: [c.org], backends: ['10.0.0.3:1'],"
		" health_check: {tls_settings: {ignore_verify: true}}}]}]";
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	struct lb_tls_problem problem = LB_TLS_PROBLEM_NONE;
	struct lb_check_contexts *sets[3];

	assert_int_equal(lb_config_parse(&config, text, strlen(text), &notices), 0);
	for (size_t i = 0; i < LB_ARRAY_SIZE(sets); i++)
		assert_int_equal(
			lb_check_contexts_new(&sets[i], &config->sni_routes[i], NULL, &problem), 0);
	assert_ptr_equal(sets[0]->all[0].tls, sets[1]->all[0].tls);
	assert_ptr_not_equal(sets[0]->all[0].tls, sets[2]->all[0].tls);
	for (size_t i = 0; i < LB_ARRAY_SIZE(sets); i++)
		lb_check_contexts_free(&sets[i]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(routes_with_the_same_settings_share_one_context),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
