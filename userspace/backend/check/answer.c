/* SPDX-License-Identifier: MIT */
/* See answer.h. This file must never treat one protocol differently from another. */
#include "backend/check/answer.h"

#include <stdarg.h>

const struct lb_check_ops *lb_check_ops_of(const struct lb_health_check_config *config)
{
	static const struct lb_check_ops *const all[] = {
#define LB_CHECK_PROTOCOL(symbol, name, tls, keys, help) &lb_check_##name,
#include "config/health_check.def"
#undef LB_CHECK_PROTOCOL
	};

	return all[config->protocol];
}

void lb_answer_init(struct lb_answer *a, const struct lb_health_check_config *config)
{
	*a = (struct lb_answer){.config = config};
	if (lb_check_ops_of(config)->begin)
		lb_check_ops_of(config)->begin(a);
}

enum lb_verdict lb_answer_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	return lb_check_ops_of(a->config)->feed(a, bytes, n);
}

enum lb_verdict lb_answer_end(struct lb_answer *a)
{
	return lb_answer_strange(a, a->bytes || a->at ? "closed in the middle of the answer"
						      : "closed without an answer");
}

void lb_answer_say(struct lb_answer *a, const void *bytes, size_t n)
{
	if (n > sizeof(a->reply) - a->reply_len)
		return;
	memcpy(a->reply + a->reply_len, bytes, n);
	a->reply_len += n;
}

enum lb_verdict lb_answer_bad(struct lb_answer *a, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	(void)vsnprintf(a->cause, sizeof(a->cause), format, args);
	va_end(args);
	return LB_VERDICT_BAD;
}

enum lb_verdict lb_answer_strange(struct lb_answer *a, const char *cause)
{
	a->strange = true;
	return lb_answer_bad(a, "%s", cause);
}
