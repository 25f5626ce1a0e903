/* SPDX-License-Identifier: MIT */
/* See login.h. */
#include "backend/check/login.h"

/* A check fails when a login has more bytes than this. Normally it has less than 1 KiB. */
#define LOGIN_MAX 16384u

static enum lb_verdict login_feed(struct lb_answer *a, const struct lb_login_messages *m, char c)
{
	uint32_t head = m->head, kept;

	/* The last byte of <message> is kept for a NUL. */
	if (a->at < sizeof(a->message) - 1)
		a->message[a->at] = c;
	a->at++;
	if (a->at < head)
		return LB_VERDICT_MORE;
	if (a->at == head)
		a->number = m->body_bytes((const uint8_t *)a->message);
	if (a->number > LOGIN_MAX)
		return lb_answer_strange(a, m->strange);
	if (a->at < head + a->number)
		return LB_VERDICT_MORE;
	kept = a->at < sizeof(a->message) ? a->at : sizeof(a->message) - 1;
	a->message[kept] = '\0';
	a->at = 0;
	return m->judge(a, a->message + head, kept - head);
}

enum lb_verdict lb_login_feed(struct lb_answer *a, const struct lb_login_messages *m,
			      const char *bytes, size_t n)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;

	for (size_t i = 0; i < n && verdict == LB_VERDICT_MORE; i++) {
		if (a->bytes++ >= LOGIN_MAX)
			return lb_answer_bad(a, "no end of the %s in 16 KiB",
					     a->stage == LB_LOGIN_LOGIN ? "login" : "result");
		verdict = login_feed(a, m, bytes[i]);
	}
	return verdict;
}

void lb_login_say_name(struct lb_answer *a, const char *name)
{
	lb_answer_say(a, name, strnlen(name, LB_CHECK_USER_MAX));
	lb_answer_say(a, "", 1);
}

size_t lb_login_begin_query(struct lb_answer *a, const char *query)
{
	if (!*query)
		return 0;
	a->stage = LB_LOGIN_RESULT;
	a->bytes = 0;
	return strnlen(query, LB_CHECK_QUERY_MAX);
}

bool lb_login_is_about_us(const char *state)
{
	return !strncmp(state, "28", 2) || !strncmp(state, "3D", 2);
}
