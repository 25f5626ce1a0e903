/* SPDX-License-Identifier: MIT */
#include "tls/names.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define NONE 99u

enum { RSA, ECDSA };

static uint32_t find(const struct lb_tls_names *n, const char *name)
{
	struct lb_tls_found found = lb_tls_names_exact(n, name);

	if (!found.count)
		found = lb_tls_names_wildcard(n, name);
	assert_true(found.count <= 1);
	return found.count ? found.first->certificate : NONE;
}

static void exact_then_wildcard_then_the_default(void **state)
{
	static const struct {
		const char *name;
		uint32_t certificate;
	} added[] = {{"example.org", 1},     {"*.example.org", 2}, {"www.example.org", 3},
		     {"*.b.example.org", 4}, {"OTHER.example", 5}, {"www.example.org", 6},
		     {"example.org", 0},     {"dot.example.", 7}},
	  rows[] = {
		  {"example.org", 0}, /* the first certificate with this name */
		  {"www.example.org", 3},
		  {"WWW.Example.ORG", 3},
		  {"ftp.example.org", 2},
		  {"b.example.org", 2},
		  {"a.b.example.org", 4},
		  {"a.a.example.org", NONE}, /* a star stands for one label only */
		  {".example.org", NONE},
		  {"other.example", 5},
		  {"x.other.example", NONE},
		  {"org", NONE},
		  {"", NONE},
		  {".", NONE},
		  {"example.org.", 0}, /* the dot at the end is no part of the name */
		  {"ftp.example.org.", 2},
		  {"dot.example", 7},
		  {"dot.example.", 7},
		  {"example.org..", NONE},
		  {"example", NONE},
		  {"example.or", NONE},
		  {"org.", NONE},
		  {"*.example.org", 2}, /* a star in a request is a label like any other */
	  };
	struct lb_tls_names n = {0};

	for (size_t i = 0; i < LB_ARRAY_SIZE(added); i++)
		assert_int_equal(lb_tls_names_add(&n, added[i].name, added[i].certificate, RSA), 0);
	lb_tls_names_sort(&n);
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++)
		if (find(&n, rows[i].name) != rows[i].certificate)
			fail_msg("%s", rows[i].name);
	lb_tls_names_fini(&n);
}

static void what_matches_nobody_is_not_taken(void **state)
{
	static const char *const bad[] = {"", "*.*", "a*.example.org", "*.*.org", "*a.org"};
	struct lb_tls_names n = {0};

	for (size_t i = 0; i < LB_ARRAY_SIZE(bad); i++)
		assert_int_equal(lb_tls_names_add(&n, bad[i], 1, RSA), -EINVAL);
	lb_tls_names_sort(&n);
	assert_int_equal(find(&n, "a.example.org"), NONE);
	lb_tls_names_fini(&n);
}

static void a_name_has_its_first_certificate_of_each_type(void **state)
{
	static const char *const names[] = {"a.example", "*.example", LB_TLS_NAME_DEFAULT};
	struct lb_tls_names n = {0};
	struct lb_tls_found found[3];

	for (uint32_t i = 0; i < 12; i++)
		assert_int_equal(lb_tls_names_add(&n, names[i % 3], i, i < 6 ? ECDSA : RSA), 0);
	lb_tls_names_sort(&n);
	found[0] = lb_tls_names_exact(&n, "a.example");
	found[1] = lb_tls_names_wildcard(&n, "a.example");
	found[2] = lb_tls_names_default(&n);
	for (uint32_t i = 0; i < 3; i++) {
		assert_int_equal(found[i].count, 2);
		assert_int_equal(found[i].first[RSA].certificate, 6 + i);
		assert_int_equal(found[i].first[ECDSA].certificate, i);
	}
	/* A client cannot ask for the default certificates by their name. */
	assert_int_equal(find(&n, LB_TLS_NAME_DEFAULT), NONE);
	lb_tls_names_fini(&n);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(exact_then_wildcard_then_the_default),
		cmocka_unit_test(what_matches_nobody_is_not_taken),
		cmocka_unit_test(a_name_has_its_first_certificate_of_each_type),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
