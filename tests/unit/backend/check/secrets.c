/* SPDX-License-Identifier: MIT */
#include "backend/check/secrets.h"

#include "talk.h"

static void echoes_are_concealed(void **state)
{
	const char *const rows[][3] = {
		{"password: sesame", "bad 'sesame'.", "bad '***'."},
		{"password: sesame", "SESAMEsesame", "***"},
		{"password: sesame", "cut: ses", "cut: ***"},
		{"password: sesame", "xsamex", "x***x"},
		{"password: '$%'", "is $% ?", "is ** ?"},
		{"send: \"AUTH ab\\r\\n\"", "about 'ab'", "about '**'"},
		{"send: \"PING\\r\\n\"", "-ERR no\r\n", "-ERR no\r\n"},
		{"steps: [{send: a}, {send_hex: 31 32 33 34}]", "<1234>", "<***>"},
		{"protocol: http, headers: ['X: token'], body: words", "token,words", "***,***"},
		{"protocol: http, user: u, password: pw", "Basic dTpwdw==", "Basic ***"},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++) {
		LB_AUTO(lb_config_free) struct lb_config *config = talk_load(rows[i][0]);
		LB_AUTO_FREE char *text = strdup(rows[i][1]);

		text[lb_check_conceal(&config->rules[0].health_check, text, strlen(text))] = '\0';
		assert_string_equal(text, rows[i][2]);
	}
}

static char *question_of(const char *check)
{
	LB_AUTO(lb_config_free) struct lb_config *config = talk_load(check);
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	assert_non_null(out);
	lb_check_write_question(&config->rules[0].health_check, out);
	assert_int_equal(fclose(out), 0);
	return text;
}

static void each_key_changes_the_subject_and_no_secret_is_in_it(void **state)
{
	const char *const checks[] = {
		"enabled: true",
		"role: primary",
		"role: replica",
		"method: HEAD",
		"body: sesame",
		"headers: ['X: sesame']",
		"headers: ['Y: sesame']",
		"password: sesame",
		"password: sesame, user: a",
		"expect_contains: a",
		"expect_lacks: a",
		"expect_pattern: a",
		"expect_contains: a, send: sesame",
		"expect_contains: a, expect: a",
		"steps: [{send: sesame}]",
		"steps: [{send: sesame2}]",
		"steps: [{expect: a}]",
		"steps: [{expect_hex: 30}]",
		"steps: [{expect_lacks: a}]",
		"protocol: dns",
		"protocol: dns, dns_name: a",
		"protocol: dns, dns_type: a",
		"protocol: dns, expect_rcode: refused",
		"protocol: udp, allow_silence: true",
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(checks); i++) {
		LB_AUTO_FREE char *one = question_of(checks[i]);

		assert_null(strstr(one, "sesame"));
		for (size_t j = 0; j < i; j++) {
			LB_AUTO_FREE char *other = question_of(checks[j]);

			assert_string_not_equal(one, other);
		}
	}
}

static void the_subject_tells_nothing_of_a_password(void **state)
{
	LB_AUTO_FREE char *one = question_of("password: a"), *other = question_of("password: bb");

	assert_string_equal(one, other);
}

static void checks_of_earlier_versions_keep_their_subject(void **state)
{
	LB_AUTO_FREE char *text = question_of("send: PING, expect_hex: 2b, user: a, role: any");

	assert_string_equal(text, "PING\n+\n");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(echoes_are_concealed),
		cmocka_unit_test(each_key_changes_the_subject_and_no_secret_is_in_it),
		cmocka_unit_test(the_subject_tells_nothing_of_a_password),
		cmocka_unit_test(checks_of_earlier_versions_keep_their_subject),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
