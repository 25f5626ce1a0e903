/* SPDX-License-Identifier: MIT */
/*
 * See answer.h. This file must never read more than HEAD_MAX bytes of an HTTP answer, nor judge an
 * incomplete status.
 */
#include "backend/check/answer.h"

#include <stdio.h>
#include <string.h>

#include "backend/check/login.h"

/* Most bytes that are read up to the final status. Interim responses and their headers count. */
#define HEAD_MAX 16384u
/* The pattern of a status line like "HTTP/1.1 200": '#' is a digit, '?' is 0 or 1. */
static const char status_line[] = "HTTP/1.? ###";
#define STATUS_AT   9u
#define STATUS_ENDS (sizeof(status_line) - 1)

static bool answer_is_login(const struct lb_health_check_config *config)
{
	return config->protocol == LB_HEALTH_CHECK_MYSQL ||
	       config->protocol == LB_HEALTH_CHECK_PGSQL;
}

void lb_answer_init(struct lb_answer *a, const struct lb_health_check_config *config)
{
	*a = (struct lb_answer){.config = config};
	if (answer_is_login(config))
		lb_login_begin(a);
}

static enum lb_verdict answer_bad(struct lb_answer *a, const char *cause)
{
	snprintf(a->cause, sizeof(a->cause), "%s", cause);
	return LB_VERDICT_BAD;
}

/* The backend has sent something else than it should. */
static enum lb_verdict answer_strange(struct lb_answer *a, const char *cause)
{
	a->strange = true;
	return answer_bad(a, cause);
}

static bool answer_is_digit(char c)
{
	return c >= '0' && c <= '9';
}

static bool answer_fits(char want, char c)
{
	if (want == '#')
		return answer_is_digit(c);
	return want == '?' ? c == '0' || c == '1' : c == want;
}

static enum lb_verdict answer_check_status(struct lb_answer *a)
{
	const struct lb_health_check_config *config = a->config;
	bool good = !config->expect_status_count && a->status >= 200 && a->status < 400;

	for (size_t i = 0; i < config->expect_status_count; i++)
		good = good || (a->status >= config->expect_status[i].from &&
				a->status <= config->expect_status[i].to);
	if (good)
		return LB_VERDICT_GOOD;
	snprintf(a->cause, sizeof(a->cause), "status %u", a->status);
	return LB_VERDICT_BAD;
}

/* 101 is final: the protocol has been switched. */
static bool answer_is_interim(uint16_t status)
{
	return status >= 100 && status < 200 && status != 101;
}

static enum lb_verdict answer_feed_status_line(struct lb_answer *a, char c)
{
	if (a->at < STATUS_ENDS) {
		if (!answer_fits(status_line[a->at], c))
			return answer_strange(a, "the answer is not HTTP/1");
		if (a->at >= STATUS_AT)
			a->status = (uint16_t)(a->status * 10 + (c - '0'));
		a->at++;
		return LB_VERDICT_MORE;
	}
	if (c != ' ' && c != '\r' && c != '\n')
		return answer_strange(a, "the answer is not HTTP/1");
	if (!answer_is_interim(a->status))
		return answer_check_status(a);
	a->in_headers = true;
	a->line = c != '\n';
	a->at = a->status = 0;
	return LB_VERDICT_MORE;
}

/*
 * Skips the headers of an interim response. An empty line ends them, and the next response begins.
 */
static void answer_feed_headers(struct lb_answer *a, char c)
{
	if (c == '\n') {
		a->in_headers = a->line != 0;
		a->line = 0;
	} else if (c != '\r') {
		a->line++;
	}
}

static enum lb_verdict answer_feed_http(struct lb_answer *a, const char *bytes, size_t n)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;

	for (size_t i = 0; i < n && verdict == LB_VERDICT_MORE; i++) {
		if (a->bytes++ >= HEAD_MAX)
			return answer_bad(a, "no status in 16 KiB");
		if (a->in_headers)
			answer_feed_headers(a, bytes[i]);
		else
			verdict = answer_feed_status_line(a, bytes[i]);
	}
	return verdict;
}

static enum lb_verdict answer_feed_expect(struct lb_answer *a, const char *bytes, size_t n)
{
	const struct lb_text *expect = lb_health_check_expect(a->config);
	size_t left = expect->size - a->at;

	if (n > left)
		n = left;
	if (n && memcmp(expect->data + a->at, bytes, n) != 0)
		return answer_strange(a, "the answer is another one than `expect`");
	a->at += (uint32_t)n;
	return n == left ? LB_VERDICT_GOOD : LB_VERDICT_MORE;
}

enum lb_verdict lb_answer_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	if (a->config->protocol == LB_HEALTH_CHECK_HTTP)
		return answer_feed_http(a, bytes, n);
	if (answer_is_login(a->config))
		return lb_login_feed(a, bytes, n);
	return answer_feed_expect(a, bytes, n);
}

enum lb_verdict lb_answer_end(struct lb_answer *a)
{
	return answer_strange(a, a->bytes || a->at ? "closed in the middle of the answer"
						   : "closed without an answer");
}
