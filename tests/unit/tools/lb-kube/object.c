/* SPDX-License-Identifier: MIT */
/* What an author puts into one object leaves the whole answer readable. */
#include "tools/lb-kube/object.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define SAMPLE                                                                                \
	"{\"managedFields\":[{\"f:\\u0000]\\\"\":[[]]}],\"a\":{\"b\":\"x\\u0000\\\\u0000\"}," \
	"\"c\":\"\\\"managedFields\\\":[1]\"}"

static void only_managed_fields_and_nul_are_changed(void **state)
{
	char text[] = SAMPLE;
	json_auto_t *object = lb_kube_parse(text, strlen(text));

	assert_string_equal(lb_kube_text(object, "a.b"), "x\xef\xbf\xbd\\u0000");
	assert_string_equal(lb_kube_text(object, "c"), "\"managedFields\":[1]");
	assert_string_equal(lb_kube_text(object, "a.missing.b"), "");
	assert_int_equal(json_array_size(lb_kube_at(object, "managedFields")), 0);
}

static void deep_managed_fields_are_readable(void **state)
{
	LB_AUTO_FREE char *text = lb_kube_format("{\"managedFields\":%10000s,\"a\":\"b\"}", "");
	char *list = strchr(text, ' ');
	json_auto_t *object = NULL;

	memset(list, '[', 5000);
	memset(list + 5000, ']', 5000);
	object = lb_kube_parse(text, strlen(text));
	assert_true(lb_kube_is(object, "a", "b"));
}

/* Each copy has its exact size, so the sanitizers see a read behind it. */
static void an_answer_that_is_cut_off_is_none(void **state)
{
	for (size_t len = 1; len < strlen(SAMPLE); len++) {
		LB_AUTO_FREE char *text = memcpy(lb_kube_malloc(len), SAMPLE, len);

		assert_null(lb_kube_parse(text, len));
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_managed_fields_and_nul_are_changed),
		cmocka_unit_test(deep_managed_fields_are_readable),
		cmocka_unit_test(an_answer_that_is_cut_off_is_none),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
