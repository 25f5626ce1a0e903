/* SPDX-License-Identifier: MIT */
/* The daemon's parser reads the same words from a request that lbctl has put into it. */
#include "tools/common/ask.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "admin/request.h"
#include "base/cleanup.h"

static void words_come_back_as_they_were(void **state)
{
	static const char *const names[] = {"web", "my rule", "a\"b", "a\\b",    " ",
					    "\"",  "\\\"",    "a=b",  "\xc3\xbc"};
	char why[LB_ADMIN_WHY_MAX];

	for (size_t i = 0; i < LB_ARRAY_SIZE(names); i++) {
		struct lb_admin_request r;
		struct lb_ask a = {0};

		lb_ask_add(&a, "drain");
		lb_ask_add(&a, names[i]);
		lb_ask_add(&a, names[LB_ARRAY_SIZE(names) - 1 - i]);
		lb_ask_add_option(&a, "deadline_ms", "5");
		assert_null(a.problem);
		if (lb_admin_request_parse(&r, a.text, a.len, why))
			fail_msg("%.*s: %s", (int)a.len, a.text, why);
		assert_string_equal(r.rule, names[i]);
		assert_string_equal(r.backend, names[LB_ARRAY_SIZE(names) - 1 - i]);
		assert_int_equal(r.deadline_ms, 5);
		a = (struct lb_ask){0};
		lb_ask_add(&a, "flows");
		lb_ask_add_option(&a, "rule", names[i]);
		assert_int_equal(lb_admin_request_parse(&r, a.text, a.len, why), 0);
		assert_string_equal(r.rule, names[i]);
	}
}

static void a_request_is_never_longer_than_a_line(void **state)
{
	static char word[LB_ADMIN_LINE_MAX + 1];
	struct lb_ask a = {0}, b = {0};

	memset(word, 'x', LB_ADMIN_LINE_MAX);
	lb_ask_add(&a, word);
	assert_null(a.problem);
	lb_ask_add(&a, "y");
	assert_non_null(a.problem);
	memset(word, '"', LB_ADMIN_LINE_MAX);
	lb_ask_add(&b, word);
	assert_non_null(b.problem);
}

static void no_word_becomes_two_words_or_two_requests(void **state)
{
	for (int c = 1; c <= ' '; c++) {
		const char word[] = {'a', (char)c, 'b', '\0'};
		struct lb_ask asks[3] = {0};

		lb_ask_add(&asks[0], word);
		lb_ask_add_option(&asks[1], word, "value");
		lb_ask_add_option(&asks[2], "key", word);
		for (size_t i = 0; i < LB_ARRAY_SIZE(asks); i++)
			if (c == ' ')
				assert_non_null(strstr(asks[i].text, "\"a b\""));
			else
				assert_int_equal(
					lb_ask_send(-1, &asks[i], &(char *){0}, &(size_t){0}),
					-EINVAL);
	}
}

static void a_reply_is_a_whole_line(void **state)
{
	LB_AUTO_FREE char *reply = NULL;
	struct lb_ask a = {0};
	char request[16] = "";
	int ends[2];
	size_t len;

	assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
	lb_ask_add(&a, "status");
	assert_int_equal(send(ends[1], "{\"ok\":true}\n", 12, 0), 12);
	assert_int_equal(lb_ask_send(ends[0], &a, &reply, &len), 0);
	assert_string_equal(reply, "{\"ok\":true}");
	assert_int_equal(len, 11);
	assert_int_equal(recv(ends[1], request, sizeof(request), 0), 7);
	assert_string_equal(request, "status\n");
	/* The daemon sends half of a reply and closes the connection. */
	assert_int_equal(send(ends[1], "{\"ok\":", 6, 0), 6);
	close(ends[1]);
	a = (struct lb_ask){0};
	lb_ask_add(&a, "status");
	assert_int_not_equal(lb_ask_send(ends[0], &a, &reply, &len), 0);
	close(ends[0]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(words_come_back_as_they_were),
		cmocka_unit_test(a_request_is_never_longer_than_a_line),
		cmocka_unit_test(no_word_becomes_two_words_or_two_requests),
		cmocka_unit_test(a_reply_is_a_whole_line),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
