/* SPDX-License-Identifier: MIT */
/* A pool gives out exactly the addresses that its text names. */
#include "tools/lb-kube/pool.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "tools/lb-kube/object.h"

static void each_form_has_its_addresses(void **state)
{
	static const struct {
		const char *text, *first, *last;
		size_t count;
	} cases[] = {
		{"10.0.0.7", "10.0.0.7", "10.0.0.7", 1},
		{"10.0.0.8/30", "10.0.0.8", "10.0.0.11", 4},
		{"10.0.0.0/24", "10.0.0.1", "10.0.0.254", 254},
		{"10.0.0.254-10.0.1.1", "10.0.0.254", "10.0.1.1", 4},
		{"fd00::ffff-fd00::1:1", "fd00::ffff", "fd00::1:1", 3},
		{"fd00::/120", "fd00::1", "fd00::fe", 254},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(cases); i++) {
		const int family = strchr(cases[i].text, ':') != NULL;
		struct lb_kube_pool_cursor at = {0};
		struct lb_kube_pool p = {0};

		assert_true(lb_kube_pool_add(&p, family ? "11.0.0.0/8" : "fd01::/64"));
		assert_true(lb_kube_pool_add(&p, cases[i].text));
		for (size_t n = 0; n < cases[i].count; n++) {
			assert_true(lb_kube_pool_next(&p, family, &at));
			assert_true(lb_kube_pool_has(&p, &at.addr));
			if (!n)
				assert_string_equal(LB_KUBE_HOST(&at.addr), cases[i].first);
		}
		assert_string_equal(LB_KUBE_HOST(&at.addr), cases[i].last);
		assert_false(lb_kube_pool_next(&p, family, &at));
	}
}

static void wrong_texts_are_refused(void **state)
{
	static const char *const texts[] = {"",
					    "-",
					    "web",
					    "10.0.0.1/24",
					    "10.0.0.0/33",
					    "10.0.0.2-10.0.0.1",
					    "10.0.0.1-9",
					    "10.0.0.1-fd00::1",
					    "0.0.0.0/0",
					    "127.0.0.0/24",
					    "fe80::/64",
					    "224.0.0.1",
					    "::ffff:10.0.0.1"};
	struct lb_kube_pool p = {0};

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++)
		if (lb_kube_pool_add(&p, texts[i]))
			fail_msg("%s is accepted", texts[i]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_form_has_its_addresses),
		cmocka_unit_test(wrong_texts_are_refused),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
