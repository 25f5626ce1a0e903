/* SPDX-License-Identifier: MIT */
#include "backend/check/search.h"
#include "talk.h"

#define HAS     "protocol: http, expect_contains: ready"
#define LACKS   "protocol: http, expect_lacks: full"
#define IS      "protocol: http, expect_pattern: '^ok$'"
#define OK      "HTTP/1.1 200 OK\r\n"
#define CHUNKED OK "transfer-encoding:  Chunked \r\nContent-Length: 1\r\n\r\n"
#define OWN \
	"Host: host\r\nUser-Agent: layer4-lb-health-check\r\nAccept: */*\r\nConnection: close\r\n"

static void the_request_is_as_configured(void **state)
{
	const struct talk talks[] = {
		{"protocol: http", {NULL}, "more", "GET / HTTP/1.1\r\n" OWN "\r\n"},
		{"protocol: http, method: OPTIONS, path: '*'",
		 {NULL},
		 "more",
		 "OPTIONS * HTTP/1.1\r\n" OWN "\r\n"},
		{"protocol: http, method: POST",
		 {NULL},
		 "more",
		 "POST / HTTP/1.1\r\n" OWN "Content-Length: 0\r\n\r\n"},
		{"protocol: http, user: Aladdin, password: open sesame",
		 {NULL},
		 "more",
		 "GET / HTTP/1.1\r\n" OWN
		 "Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n"},
		{"protocol: http, method: PUT, password: abc, body: 'p={password}', headers: "
		 "['host: a', 'User-Agent: b', 'Accept-Language: c', 'X-Key: {password}']",
		 {NULL},
		 "more",
		 "PUT / HTTP/1.1\r\nAccept: */*\r\nConnection: close\r\nhost: a\r\nUser-Agent: "
		 "b\r\n"
		 "Accept-Language: c\r\nX-Key: abc\r\nContent-Length: 5\r\n\r\np=abc"},
		{"protocol: http, http_version: 1.0, default_headers: false",
		 {NULL},
		 "more",
		 "GET / HTTP/1.0\r\n\r\n"},
		{"protocol: http, default_headers: false, host: host",
		 {NULL},
		 "more",
		 "GET / HTTP/1.1\r\nHost: host\r\nConnection: close\r\n\r\n"},
		{"protocol: http, pause_status: [200]", {OK}, "status 200 asks for a pause"},
		{"protocol: http, method: HEAD", {OK "Content-Length: 5\r\n\r\n"}, "good"},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

static void the_body_is_searched_however_it_is_framed(void **state)
{
	const struct talk talks[] = {
		{HAS, {OK "Content-Length: 99\r\n\r\nis ready"}, "good"},
		{HAS, {"HTTP/1.0 200\n\nready"}, "good"},
		{HAS, {CHUNKED "2;a=b\r\nre\r\n00A\r\nady......."}, "good"},
		{HAS, {"HTTP/1.1 103 Hint\r\nContent-Length: 0\r\n\r\n" OK "\r\nready"}, "good"},
		{HAS, {"HTTP/1.1 503 No\r\n\r\nready"}, "status 503"},
		{HAS,
		 {"HTTP/1.1 200 ready\r\nX: ready\r\nContent-Length: 2\r\n\r\nnoready"},
		 "`expect_contains` is not found in the body: \"no\""},
		{HAS,
		 {CHUNKED "1;ready\r\na\r\n0\r\nX: ready\r\n\r\n"},
		 "`expect_contains` is not"},
		{HAS, {OK "\r\nno", CLOSE}, "`expect_contains` is not"},
		{HAS,
		 {"HTTP/1.1 204 None\r\nContent-Length: 5\r\n\r\nready"},
		 "`expect_contains` is not"},
		{LACKS, {"HTTP/1.1 304 Same\r\nContent-Length: 5\r\n\r\n"}, "good"},
		{LACKS, {OK "X: full\r\nContent-Length: 0\r\n\r\n"}, "good"},
		{LACKS, {CHUNKED "3\r\nful\r\n0\r\n"}, "good"},
		{LACKS,
		 {CHUNKED "3\r\nful\r\n1\r\nl"},
		 "the answer has the text of `expect_lacks`: \"full\""},
		{LACKS, {OK "\r\nfine", CLOSE}, "good"},
		{IS, {OK "Content-Length: 3\r\n\r\nok\n"}, "good"},
		{IS, {OK "Content-Length: 4\r\n\r\nokay"}, "`expect_pattern` is not found"},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

static void a_body_that_cannot_be_seen_whole_lacks_nothing(void **state)
{
	const struct talk talks[] = {
		{LACKS, {OK "Content-Length: 5\r\n\r\nfine", CLOSE}, "closed in the middle"},
		{LACKS,
		 {OK "Content-Length: 4294967300\r\n\r\nfine", CLOSE},
		 "closed in the middle"},
		{LACKS, {CHUNKED "4\r\nfine\r\n", CLOSE}, "closed in the middle"},
		{LACKS, {OK, CLOSE}, "closed in the middle"},
		{LACKS, {OK "\r\nfine", LATE}, "the body does not end in time: \"fine\""},
		{LACKS, {OK "Content-Length: -1\r\n"}, "the response has a bad Content-Length"},
		{LACKS,
		 {OK "Content-Length: 1\r\nContent-Length: 2\r\n"},
		 "the response has a bad"},
		{LACKS, {OK "Content-Encoding: gzip\r\n"}, "the body is encoded"},
		{LACKS, {OK "Transfer-Encoding: gzip, chunked\r\n"}, "the body is encoded"},
		{LACKS, {CHUNKED "\r\n"}, "the body has a bad chunk"},
		{LACKS, {CHUNKED "1\r\nab\r\n"}, "the body has a bad chunk"},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

static void head_and_body_are_bounded(void **state)
{
	LB_AUTO_FREE char *fits = talk_padded(OK "\r\n", LB_SEARCH_MAX, "");
	LB_AUTO_FREE char *head = talk_padded(OK "X: ", 65536, "");
	const struct talk talks[] = {
		{LACKS, {fits, CLOSE}, "good"},
		{LACKS, {fits, "x"}, LB_SEARCH_TOO_LONG},
		{HAS, {fits, "ready"}, LB_SEARCH_TOO_LONG},
		{HAS, {head}, "no end of the headers in 64 KiB"},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(talks); i++)
		talk_in_pieces(&talks[i], 4096);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_request_is_as_configured),
		cmocka_unit_test(the_body_is_searched_however_it_is_framed),
		cmocka_unit_test(a_body_that_cannot_be_seen_whole_lacks_nothing),
		cmocka_unit_test(head_and_body_are_bounded),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
