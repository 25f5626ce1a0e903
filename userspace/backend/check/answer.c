/* SPDX-License-Identifier: MIT */
/* See answer.h. This file must never treat one protocol differently from another. */
#include "backend/check/answer.h"

#include <stdarg.h>
#include <stdlib.h>

#include "backend/check/secrets.h"

const struct lb_check_ops *lb_check_ops_of(const struct lb_health_check_config *config)
{
	static const struct lb_check_ops *const all[] = {
#define LB_CHECK_PROTOCOL(symbol, name, tls, keys, help) &lb_check_##name,
#include "config/health_check.def"
#undef LB_CHECK_PROTOCOL
	};

	return all[config->protocol];
}

void lb_answer_init_in(struct lb_answer *a, const struct lb_health_check_config *config,
		       struct lb_check_manner manner)
{
	*a = (struct lb_answer){.config = config, .manner = manner};
	if (lb_check_ops_of(config)->begin)
		lb_check_ops_of(config)->begin(a);
}

void lb_answer_init(struct lb_answer *a, const struct lb_health_check_config *config)
{
	lb_answer_init_in(a, config, (struct lb_check_manner){0});
}

void lb_answer_fini(struct lb_answer *a)
{
	free(a->kept.data);
	a->kept = (struct lb_text){0};
	a->kept_room = 0;
}

enum lb_verdict lb_answer_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	enum lb_verdict verdict;

	lb_answer_see(a, bytes, n);
	verdict = lb_check_ops_of(a->config)->feed(a, bytes, n);
	if (verdict != LB_VERDICT_MORE)
		lb_answer_fini(a);
	return verdict;
}

enum lb_verdict lb_answer_take(struct lb_answer *a, const char *datagram, size_t n)
{
	enum lb_verdict verdict;

	a->seen_count = 0;
	lb_answer_see(a, datagram, n);
	verdict = lb_check_ops_of(a->config)->take(a, datagram, n);
	lb_answer_fini(a);
	return verdict;
}

static enum lb_verdict answer_finish(struct lb_answer *a, bool closed)
{
	const struct lb_check_ops *ops = lb_check_ops_of(a->config);
	enum lb_verdict verdict = ops->end ? ops->end(a, closed) : LB_VERDICT_MORE;

	lb_answer_fini(a);
	return verdict;
}

enum lb_verdict lb_answer_end(struct lb_answer *a)
{
	enum lb_verdict verdict = answer_finish(a, true);

	if (verdict != LB_VERDICT_MORE)
		return verdict;
	return lb_answer_strange(a, a->bytes || a->at ? "closed in the middle of the answer"
						      : "closed without an answer");
}

enum lb_verdict lb_answer_expire(struct lb_answer *a)
{
	enum lb_verdict verdict = answer_finish(a, false);

	if (verdict != LB_VERDICT_MORE)
		return verdict;
	a->strange = a->late = true;
	return lb_answer_bad(a, "no answer%s in %llu ms", a->awaited ?: "",
			     (unsigned long long)a->config->timeout_ms);
}

void lb_answer_goodbye(struct lb_answer *a)
{
	if (lb_check_ops_of(a->config)->goodbye)
		lb_check_ops_of(a->config)->goodbye(a);
}

/* Writes what the backend has sent as lb.yaml would have it: with escapes, in double quotes. */
static void answer_quote_seen(const struct lb_answer *a, char *out)
{
	static const char specials[] = "\r\n\t\"\\", letters[] = "rnt\"\\";
	char seen[LB_ANSWER_SEEN_MAX];
	size_t count;

	memcpy(seen, a->seen, a->seen_count);
	count = lb_check_conceal(a->config, seen, a->seen_count);
	*out++ = '"';
	for (size_t i = 0; i < count; i++) {
		char c = seen[i];
		const char *special = c ? strchr(specials, c) : NULL;

		if (special)
			out += sprintf(out, "\\%c", letters[special - specials]);
		else if (c < ' ' || c > '~')
			out += sprintf(out, "\\x%02x", (uint8_t)c);
		else
			*out++ = c;
	}
	snprintf(out, 4, a->seen_count < sizeof(seen) ? "\"" : "..\"");
}

const char *lb_answer_explain(const struct lb_answer *a, const char *cause,
			      char buf[LB_ANSWER_CAUSE_BYTES])
{
	char step[20] = "", quote[4 * LB_ANSWER_SEEN_MAX + 5] = "";
	const char *joint = "";

	if (a->step)
		snprintf(step, sizeof(step), "step %u: ", a->step);
	if (a->strange && a->seen_count) {
		joint = a->late ? ", only " : ": ";
		answer_quote_seen(a, quote);
	}
	snprintf(buf, LB_ANSWER_CAUSE_BYTES, "%s%.127s%s%s", step, cause, joint, quote);
	return buf;
}

void lb_answer_see(struct lb_answer *a, const char *bytes, size_t n)
{
	if (n > sizeof(a->seen) - a->seen_count)
		n = sizeof(a->seen) - a->seen_count;
	if (n)
		memcpy(a->seen + a->seen_count, bytes, n);
	a->seen_count += n;
}

void lb_answer_say(struct lb_answer *a, const void *bytes, size_t n)
{
	if (n > sizeof(a->reply) - a->reply_len)
		return;
	memcpy(a->reply + a->reply_len, bytes, n);
	a->reply_len += n;
}

void lb_answer_warn(struct lb_answer *a, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	(void)vsnprintf(a->warning, sizeof(a->warning), format, args);
	va_end(args);
}

enum lb_verdict lb_answer_bad(struct lb_answer *a, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	(void)vsnprintf(a->cause, sizeof(a->cause), format, args);
	va_end(args);
	return LB_VERDICT_BAD;
}

enum lb_verdict lb_answer_impaired(struct lb_answer *a, const char *cause)
{
	a->impaired = true;
	return lb_answer_bad(a, "%s", cause);
}

enum lb_verdict lb_answer_strange(struct lb_answer *a, const char *cause)
{
	a->strange = true;
	return lb_answer_bad(a, "%s", cause);
}
