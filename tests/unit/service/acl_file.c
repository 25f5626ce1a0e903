/* SPDX-License-Identifier: MIT */
/* The file with access lists for old daemons. */
#include "service/acl_file.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define RECORD_BYTES (12 + 3 + 4 * 18)

static void write_record(char bytes[RECORD_BYTES + 1])
{
	static const char *const texts[] = {"10.0.0.0/8", "2001:db8::/32", "10.1.0.0/16",
					    "2001:db8::7"};
	struct lb_prefix p[4];
	const struct lb_rule_config rule = {.name = "web",
					    .allow_list = p,
					    .allow_list_count = 1,
					    .allow_file = {p + 1, 1},
					    .deny_list = p + 2,
					    .deny_list_count = 1,
					    .deny_file = {p + 3, 1}};
	FILE *out = fmemopen(bytes, RECORD_BYTES + 1, "w");

	for (size_t i = 0; i < LB_ARRAY_SIZE(p); i++)
		assert_int_equal(lb_prefix_parse(texts[i], &p[i]), 0);
	lb_acl_file_write(out, &rule);
	assert_int_equal(ftell(out), RECORD_BYTES);
	assert_int_equal(fclose(out), 0);
}

static int read_record(char *bytes, size_t size, struct lb_acl_record *ret)
{
	FILE *in = fmemopen(bytes, size, "r");
	int err;

	lb_acl_record_fini(ret);
	err = lb_acl_file_read(in, ret);
	if (!err)
		assert_int_equal(lb_acl_file_read(in, ret), -ENOENT);
	assert_int_equal(fclose(in), 0);
	return err;
}

static bool allows(const struct lb_acl *acl, int family, const char *host)
{
	struct lb_addr client;

	assert_int_equal(lb_addr_parse_host(family, host, &client), 0);
	return lb_acl_allows(acl, &client);
}

static void a_record_has_the_lists_and_their_files(void **state)
{
	LB_AUTO(lb_acl_record_fini) struct lb_acl_record r = {0};
	char bytes[RECORD_BYTES + 1];

	write_record(bytes);
	assert_int_equal(read_record(bytes, RECORD_BYTES, &r), 0);
	assert_string_equal(r.rule, "web");
	assert_true(allows(r.acl, AF_INET, "10.2.0.1"));
	assert_false(allows(r.acl, AF_INET, "10.1.0.1"));
	assert_false(allows(r.acl, AF_INET, "11.0.0.1"));
	assert_true(allows(r.acl, AF_INET6, "2001:db8::8"));
	assert_false(allows(r.acl, AF_INET6, "2001:db8::7"));
}

/* A part of an allow list would deny clients that the whole list allows. */
static void a_damaged_record_gives_no_lists(void **state)
{
	LB_AUTO(lb_acl_record_fini) struct lb_acl_record r = {0};
	char bytes[RECORD_BYTES + 1];

	write_record(bytes);
	for (size_t size = 1; size < RECORD_BYTES; size++)
		assert_int_equal(read_record(bytes, size, &r), -EPROTO);
	bytes[12 + 3 + 1] = 33; /* the length of the first prefix */
	assert_int_equal(read_record(bytes, RECORD_BYTES, &r), -EPROTO);
	assert_null(r.acl);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_record_has_the_lists_and_their_files),
		cmocka_unit_test(a_damaged_record_gives_no_lists),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
