/* SPDX-License-Identifier: MIT */
#include "talk.h"

#define UDP "protocol: udp, "

/* Returns "good" or the cause, after <answer> or with NULL after silence. */
static const char *result_of(const char *keys, const char *answer)
{
	LB_AUTO(lb_config_free) struct lb_config *config = talk_load(keys);
	static char cause[LB_ANSWER_CAUSE_BYTES];
	enum lb_verdict verdict;
	struct lb_answer a;

	lb_answer_init(&a, &config->rules[0].health_check);
	verdict = answer ? lb_answer_take(&a, answer, strlen(answer)) : lb_answer_expire(&a);
	assert_int_not_equal(verdict, LB_VERDICT_MORE);
	return verdict == LB_VERDICT_GOOD ? "good" : lb_answer_explain(&a, a.cause, cause);
}

static void one_datagram_is_the_whole_answer(void **state)
{
	assert_string_equal(result_of(UDP "expect: PO", "PONG"), "good");
	assert_string_equal(result_of(UDP "expect_hex: 50 4f", "PO"), "good");
	assert_string_equal(result_of(UDP "expect: PONG", "PO"),
			    "the answer is another one than `expect`: \"PO\"");
	assert_string_equal(result_of(UDP "expect_contains: NG, expect_pattern: ^P", "PONG"),
			    "good");
	assert_string_equal(result_of(UDP "expect_contains: up", "down"),
			    "`expect_contains` is not found in the answer: \"down\"");
	assert_string_equal(result_of(UDP "expect_pattern: .", ""),
			    "`expect_pattern` is not found in the answer");
	assert_string_equal(result_of(UDP "expect_lacks: full", "up"), "good");
	assert_string_equal(result_of(UDP "expect_lacks: full", "full"),
			    "the answer has the text of `expect_lacks`: \"full\"");
}

static void silence_passes_only_where_it_is_allowed(void **state)
{
	assert_string_equal(result_of(UDP "expect_lacks: full", NULL), "no answer in 1000 ms");
	assert_string_equal(result_of(UDP "allow_silence: true", NULL), "good");
	assert_string_equal(result_of(UDP "allow_silence: true", "anything"), "good");
	assert_string_equal(result_of(UDP "allow_silence: true, expect: up", "down"),
			    "the answer is another one than `expect`: \"down\"");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(one_datagram_is_the_whole_answer),
		cmocka_unit_test(silence_passes_only_where_it_is_allowed),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
