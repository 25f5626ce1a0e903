/* SPDX-License-Identifier: MIT */
/* Sends `send`, if any. With `expect`, the answer must begin with it. Without, none is needed. */
#include "backend/check/answer.h"

static void tcp_request(const struct lb_health_check_config *config, const char *host, FILE *out)
{
	const struct lb_text *send = lb_health_check_send(config);

	if (send->data)
		fwrite(send->data, 1, send->size, out);
}

static enum lb_verdict tcp_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	const struct lb_text *expect = lb_health_check_expect(a->config);
	size_t left = expect->size - a->at;

	if (n > left)
		n = left;
	if (n && memcmp(expect->data + a->at, bytes, n) != 0)
		return lb_answer_strange(a, "the answer is another one than `expect`");
	a->at += (uint32_t)n;
	return n == left ? LB_VERDICT_GOOD : LB_VERDICT_MORE;
}

const struct lb_check_ops lb_check_tcp = {.request = tcp_request, .feed = tcp_feed};
