/* SPDX-License-Identifier: MIT */
#include "backend/check/search.h"
#include "talk.h"

#define LACKED "the answer has the text of `expect_lacks`"
#define REDIS                                                                                   \
	"password: sesame, steps: [{send: \"AUTH {password}\\n\"}, {expect: +OK},"              \
	" {send: \"PING\\n\", expect: +PONG}, {send: \"INFO\\n\", expect_contains: ':master'}," \
	" {send_hex: 51 0a}]"

static void an_answer_is_searched(void **state)
{
	const struct talk talks[] = {
		{"expect_contains: aab", {"xaaab"}, "good", ""},
		{"expect_contains: aab", {"aa b"}, "more"},
		{"expect_contains: up",
		 {"down", CLOSE},
		 "`expect_contains` is not found in the answer: \"down\""},
		{"expect_contains: up", {"down", LATE}, "`expect_contains` is not found"},
		{"expect_contains: up", {CLOSE}, "closed without an answer"},
		{"expect_contains: up", {LATE}, "no answer in 1000 ms"},
		{"expect: a, expect_contains: up", {"bup"}, "the answer is another one"},
		{"expect: a, expect_contains: up, expect_pattern: '\\d'", {"a up"}, "more"},
		{"expect: a, expect_contains: up, expect_pattern: '\\d'", {"a 1 up"}, "good"},
		{"expect_pattern: '^2\\d\\d '", {"22"}, "more"},
		{"expect_pattern: '^2\\d\\d '", {"220-"}, "`expect_pattern` is not found"},
		{"expect_pattern: '^(a\\n)*b'", {"a\n", "a\n", "b"}, "good"},
		{"expect_pattern: '(?s).*b'", {"a\n", "b"}, "good"},
		{"expect_pattern: '^a|b'", {"c", "b"}, "good"},
		{"expect_pattern: '(?m)^lag:[0-4]$\\R'", {"x\r\nlag:3\r\n"}, "good"},
		{"expect_pattern: '(?m)^lag:[0-4]$\\R'",
		 {"lag:33\r\n", LATE},
		 "`expect_pattern` is not"},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

static void only_the_end_of_the_last_answer_shows_what_it_lacks(void **state)
{
	const struct talk talks[] = {
		{"expect_lacks: full", {"fine"}, "more"},
		{"expect_lacks: full", {"fine", CLOSE}, "good"},
		{"expect_lacks: full", {"fine", LATE}, "good"},
		{"expect_lacks: full", {"fine\n", "but full"}, LACKED},
		{"expect_lacks: full", {CLOSE}, "closed without an answer"},
		{"expect_lacks: full", {LATE}, "no answer in"},
		{"expect_lacks: full, expect_contains: up", {"up", " and full"}, LACKED},
		{"expect_lacks: full, expect_contains: up", {"down", CLOSE}, "`expect_contains`"},
		{"steps: [{expect_lacks: full, expect_contains: END}, {send: Q}]",
		 {"a END"},
		 "good",
		 "Q"},
		{"steps: [{expect_contains: END}, {expect_lacks: full}, {send: Q}]",
		 {"full END"},
		 "step 2: " LACKED,
		 "Q"},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

static void a_dialogue_goes_step_by_step_and_says_goodbye(void **state)
{
	const struct talk talks[] = {
		{REDIS,
		 {"+OK\r\n", "+PONG\r\n", "role:master"},
		 "good",
		 "AUTH sesame\nPING\nINFO\nQ\n"},
		{REDIS, {NULL}, "more", "AUTH sesame\n"},
		{REDIS,
		 {"-ERR sesame\r\n"},
		 "step 2: the answer is another one than `expect`: \"-ERR ***\\r\\n\"",
		 "AUTH sesame\nQ\n"},
		{REDIS,
		 {"+OK\r\n", "-BUSY\r\n"},
		 "step 3: the answer is another one than `expect`: \"-BUSY"},
		{REDIS, {"+OK\r\n", "+PONG\r\n", "role:slave", LATE}, "step 4: `expect_contains`"},
		/* The rest of a line arrives after the next step has sent. */
		{REDIS, {"+OK", " fine\r\n+PONG\r\n", ":master"}, "good"},
		{"steps: [{expect: '220'}, {send: EHLO, expect: '250'}]", {NULL}, "more", ""},
		{"steps: [{expect: '220'}, {send: EHLO, expect: '250'}]",
		 {"220 a\r\n", "250 b"},
		 "good",
		 "EHLO"},
		{"steps: [{expect: \"a\\n\"}, {send: x, expect: b}]",
		 {"a\n", "c\nb"},
		 "step 2: the"},
		{"steps: [{expect_hex: 61}, {send: x, expect_hex: 62}]",
		 {"a", "\nb"},
		 "step 2: the"},
		{"steps: [{expect: a}, {send: x, expect_contains: a}]",
		 {"a", LATE},
		 "step 2: no answer"},
		{"steps: [{send: a}, {send: b}]", {NULL}, "good", "ab"},
		{"send: '{password}'", {NULL}, "good", "{password}"},
		{"send: '{password}{password}.', password: ab", {NULL}, "good", "abab."},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

static void size_and_work_are_bounded(void **state)
{
	LB_AUTO_FREE char *fits = talk_padded("", LB_SEARCH_MAX - 2, "up");
	LB_AUTO_FREE char *over = talk_padded("", LB_SEARCH_MAX - 1, "up");
	const struct talk talks[] = {
		{"expect_contains: up", {fits}, "good"},
		{"expect_pattern: '(?s)^.*u.$'", {fits}, "good"},
		{"expect_contains: up", {over}, LB_SEARCH_TOO_LONG},
		{"expect_lacks: up", {over, CLOSE}, LB_SEARCH_TOO_LONG},
		{"expect_pattern: '(x+x+)+\\d'", {fits}, "`expect_pattern` takes too much work"},
		{"expect_pattern: 'x*\\d'", {fits}, "`expect_pattern` takes too much work"},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(talks); i++)
		talk_in_pieces(&talks[i], SIZE_MAX);
	talk_in_pieces(&talks[0], 1);
	talk_in_pieces(&talks[2], 4096);
}

static void a_pattern_goes_on_where_a_match_can_still_begin(void **state)
{
	const struct talk talks[] = {
		{"expect_pattern: '(?m)a\\n^b'", {"xa\nb"}, "good"},
		{"expect_pattern: '(?<=role:)up\\b'", {"role:down role:up"}, "good"},
		{"expect_pattern: '(?s)a.*\\Kb'", {"xxa\n\nxxb"}, "good"},
		{"expect_pattern: 'a\\B'", {"a a ab"}, "good"},
		{"expect_pattern: 'a(?!$)'", {"xxab"}, "good"},
		{"expect_pattern: '(*UTF)\\x{e4}b'",
		 {"\xc3\xa4 \xc3\xa4"
		  "b"},
		 "good"},
		{"expect_pattern: '^up'", {"not up"}, "`expect_pattern` is not found"},
		{"expect_pattern: '\\Gup'", {"not up"}, "`expect_pattern` is not found"},
		{"steps: [{expect_pattern: up}, {send: Q, expect_pattern: ok}]",
		 {"is up", "ok"},
		 "good"},
	};
	LB_AUTO_FREE char *text = talk_padded("", LB_SEARCH_MAX - 16, "\nlag:3\n");
	const struct talk lines = {"expect_pattern: '(?m)^lag:[0-4]\\R'", {text}, "good"};

	talk_all(talks, LB_ARRAY_SIZE(talks));
	for (size_t i = 0; i < LB_SEARCH_MAX - 32; i += 16)
		memcpy(text + i, "\nlag:9", sizeof("\nlag:9") - 1);
	talk_in_pieces(&lines, 1448);
	talk_in_pieces(&lines, 7);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(an_answer_is_searched),
		cmocka_unit_test(only_the_end_of_the_last_answer_shows_what_it_lacks),
		cmocka_unit_test(a_dialogue_goes_step_by_step_and_says_goodbye),
		cmocka_unit_test(size_and_work_are_bounded),
		cmocka_unit_test(a_pattern_goes_on_where_a_match_can_still_begin),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
