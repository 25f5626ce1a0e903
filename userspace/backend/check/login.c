/* SPDX-License-Identifier: MIT */
/* See login.h. */
#include "backend/check/login.h"

#include <stdarg.h>

#include "backend/check/secrets.h"

/* A check fails when a login has more bytes than this. Normally it has less than 1 KiB. */
#define LOGIN_MAX 16384u

static enum lb_verdict login_take_byte(struct lb_answer *a, const struct lb_login_protocol *p,
				       char c)
{
	uint32_t head = p->head, kept;

	/* Bytes before the TLS handshake must not pass for a part of the encrypted answer. */
	if (a->start_tls)
		return lb_answer_strange(a, p->strange);
	if (a->bytes++ >= LOGIN_MAX)
		return lb_answer_bad(a, "no end of the %s in 16 KiB",
				     a->login.stage <= LB_LOGIN_LOGIN ? "login" : "result");
	/* The last byte of <message> is kept for a NUL. */
	if (a->at < sizeof(a->message) - 1)
		a->message[a->at] = c;
	a->at++;
	if (a->at < head)
		return LB_VERDICT_MORE;
	if (a->at == head)
		a->number = p->body_bytes((const uint8_t *)a->message);
	if (a->number > LOGIN_MAX)
		return lb_answer_strange(a, p->strange);
	if (a->at < head + a->number)
		return LB_VERDICT_MORE;
	kept = a->at < sizeof(a->message) ? a->at : sizeof(a->message) - 1;
	a->message[kept] = '\0';
	a->at = 0;
	return p->judge(a, a->message + head, kept - head);
}

enum lb_verdict lb_login_feed(struct lb_answer *a, const struct lb_login_protocol *p,
			      const char *bytes, size_t n)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;

	for (size_t i = 0; i < n && verdict == LB_VERDICT_MORE; i++)
		verdict = login_take_byte(a, p, bytes[i]);
	if (verdict == LB_VERDICT_MORE)
		return verdict;
	if (a->login.stage > LB_LOGIN_LOGIN)
		p->say_goodbye(a);
	return *a->tls_fault ? lb_answer_bad(a, "TLS: %s", a->tls_fault) : verdict;
}

static enum lb_verdict login_judge_role(struct lb_answer *a)
{
	bool primary = a->login.role == LB_LOGIN_PRIMARY;

	if (a->config->role == LB_CHECK_ROLE_ANY)
		return LB_VERDICT_GOOD;
	if (a->login.role == LB_LOGIN_ROLE_UNKNOWN)
		return lb_answer_bad(a, "the role cannot be seen in the server's answer");
	if (primary != (a->config->role == LB_CHECK_ROLE_PRIMARY))
		return lb_answer_bad(a, "role is %s", primary ? "primary" : "replica");
	return LB_VERDICT_GOOD;
}

enum lb_verdict lb_login_go_on(struct lb_answer *a, const struct lb_login_protocol *p)
{
	const char *query = "";

	if (a->login.stage < LB_LOGIN_QUERY) {
		a->login.stage = LB_LOGIN_QUERY;
		a->login.obstacle = NULL;
		query = a->config->query ? a->config->query : p->default_query;
	}
	if (!*query && a->login.stage == LB_LOGIN_QUERY && a->config->role != LB_CHECK_ROLE_ANY) {
		a->login.stage = LB_LOGIN_ROLE;
		query = p->role_query;
	}
	if (!*query || *a->tls_fault)
		return login_judge_role(a);
	a->bytes = a->seen_count = 0;
	a->awaited = " to the query";
	p->say_query(a, query, strnlen(query, LB_CHECK_QUERY_MAX));
	return LB_VERDICT_MORE;
}

enum lb_verdict lb_login_refused(struct lb_answer *a, enum lb_refusal refusal, const char *format,
				 ...)
{
	char reason[sizeof(a->message)];
	va_list args;

	va_start(args, format);
	(void)vsnprintf(reason, sizeof(reason), format, args);
	va_end(args);
	reason[lb_check_conceal(a->config, reason, strlen(reason))] = '\0';
	if (refusal == LB_REFUSAL_SERVER)
		return lb_answer_bad(a, "%s", reason);
	if (lb_login_password(a)) {
		/* A password that has worked was probably changed, on all servers alike. */
		a->impaired =
			a->manner.proven && refusal == LB_REFUSAL_STRANGER && !a->config->role;
		return lb_answer_bad(a, "%s", a->login.obstacle ? a->login.obstacle : reason);
	}
	if (a->config->role != LB_CHECK_ROLE_ANY)
		return lb_answer_bad(a, "the role cannot be seen: %s", reason);
	if (!a->config->query || !*a->config->query)
		return LB_VERDICT_GOOD;
	if (refusal == LB_REFUSAL_RESTRICTED)
		return lb_answer_bad(a, "the query was not run: %s", reason);
	lb_answer_warn(a, "the query was not run: %.127s", reason);
	return LB_VERDICT_GOOD;
}

void lb_login_say_name(struct lb_answer *a, const char *name)
{
	lb_answer_say(a, name, strnlen(name, LB_CHECK_USER_MAX));
	lb_answer_say(a, "", 1);
}

const char *lb_login_password(const struct lb_answer *a)
{
	const char *password = lb_health_check_password(a->config);

	return password && *password && !*a->tls_fault ? password : NULL;
}

void lb_login_note_role(struct lb_answer *a, bool primary)
{
	if (a->login.role != LB_LOGIN_REPLICA)
		a->login.role = primary ? LB_LOGIN_PRIMARY : LB_LOGIN_REPLICA;
}
