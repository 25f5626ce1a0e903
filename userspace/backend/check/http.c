/* SPDX-License-Identifier: MIT */
/*
 * Judges the status of the first response that is not interim (1xx), in HTTP/1.0 or 1.1, as soon as
 * it is complete. The rest of the response is ignored, unless its body is searched (http_body.h).
 */
#include "backend/check/http_body.h"
#include "backend/check/secrets.h"

/* The User-Agent (RFC 7231). */
#define AGENT "layer4-lb-health-check"
/* Most bytes that are read up to the final status. Interim responses and their headers count. */
#define HEAD_MAX 16384u
/* The pattern of a status line like "HTTP/1.1 200": '#' is a digit, '?' is 0 or 1. */
static const char status_line[] = "HTTP/1.? ###";
#define STATUS_AT   9u
#define STATUS_ENDS (sizeof(status_line) - 1)

/* What is being read: a status line, or a header line of an interim response. */
enum { HTTP_STATUS, HTTP_LINE_BEGIN, HTTP_LINE };

/* Writes a header of our own, unless `headers` has one of that name. */
static void http_write_default(const struct lb_health_check_config *config, const char *name,
			       const char *before, const char *value, FILE *out)
{
	for (size_t i = 0; i < config->headers_count; i++)
		if (lb_check_header_is(config->headers[i], name))
			return;
	fprintf(out, "%s: %s%s\r\n", name, before, value);
}

static void http_count(void *arg, const void *bytes, size_t n)
{
	*(size_t *)arg += n;
}

static void http_request(const struct lb_health_check_config *config, const char *host, FILE *out)
{
	const char *method = config->method ? config->method : "GET";
	char basic[LB_CHECK_BASIC_BYTES];
	size_t length = 0;

	fprintf(out, "%s %s HTTP/1.%d\r\n", method, config->path,
		config->http_version == LB_HTTP_1_1);
	if (config->default_headers || config->host)
		http_write_default(config, "Host", "", host, out);
	if (config->default_headers) {
		http_write_default(config, "User-Agent", "", AGENT, out);
		http_write_default(config, "Accept", "", "*/*", out);
	}
	if (config->http_version == LB_HTTP_1_1)
		http_write_default(config, "Connection", "", "close", out);
	if (lb_check_basic(config, basic))
		http_write_default(config, "Authorization", "Basic ", basic, out);
	for (size_t i = 0; i < config->headers_count; i++) {
		const struct lb_text header = {config->headers[i], strlen(config->headers[i])};

		lb_check_fill_in(config, header, lb_check_put_file, out);
		fputs("\r\n", out);
	}
	lb_check_fill_in(config, config->body, http_count, &length);
	/* Servers refuse these methods without a length (status 411). */
	if (length || !strcmp(method, "POST") || !strcmp(method, "PUT") || !strcmp(method, "PATCH"))
		fprintf(out, "Content-Length: %zu\r\n", length);
	fputs("\r\n", out);
	lb_check_fill_in(config, config->body, lb_check_put_file, out);
}

static bool http_fits(char want, char c)
{
	if (want == '#')
		return c >= '0' && c <= '9';
	return want == '?' ? c == '0' || c == '1' : c == want;
}

static bool http_is_among(uint32_t status, const struct lb_status_range *all, size_t count)
{
	for (size_t i = 0; i < count; i++)
		if (status >= all[i].from && status <= all[i].to)
			return true;
	return false;
}

static enum lb_verdict http_check_status(struct lb_answer *a)
{
	const struct lb_health_check_config *config = a->config;
	bool good = !config->expect_status_count && a->number >= 200 && a->number < 400;

	a->pauses = http_is_among(a->number, config->pause_status, config->pause_status_count);
	if (a->pauses)
		return lb_answer_bad(a, "status %u asks for a pause", a->number);
	if (!good && !http_is_among(a->number, config->expect_status, config->expect_status_count))
		return lb_answer_bad(a, "status %u", a->number);
	if (!lb_check_search_is_given(&config->search))
		return LB_VERDICT_GOOD;
	lb_http_body_begin(a, a->number);
	return LB_VERDICT_MORE;
}

/* 101 is final: the protocol has been switched. */
static bool http_is_interim(uint32_t status)
{
	return status >= 100 && status < 200 && status != 101;
}

static enum lb_verdict http_feed_status_line(struct lb_answer *a, char c)
{
	if (a->at < STATUS_ENDS) {
		if (!http_fits(status_line[a->at], c))
			return lb_answer_strange(a, "the answer is not HTTP/1");
		if (a->at >= STATUS_AT)
			a->number = a->number * 10 + (uint32_t)(c - '0');
		a->at++;
		return LB_VERDICT_MORE;
	}
	if (c != ' ' && c != '\r' && c != '\n')
		return lb_answer_strange(a, "the answer is not HTTP/1");
	if (!http_is_interim(a->number))
		return http_check_status(a);
	a->stage = c == '\n' ? HTTP_LINE_BEGIN : HTTP_LINE;
	a->at = a->number = 0;
	return LB_VERDICT_MORE;
}

/*
 * Skips the headers of an interim response. An empty line ends them, and the next response begins.
 */
static void http_feed_headers(struct lb_answer *a, char c)
{
	if (c == '\n')
		a->stage = a->stage == HTTP_LINE ? HTTP_LINE_BEGIN : HTTP_STATUS;
	else if (c != '\r')
		a->stage = HTTP_LINE;
}

static enum lb_verdict http_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	for (size_t i = 0; i < n; i++) {
		enum lb_verdict verdict = LB_VERDICT_MORE;

		if (a->stage >= LB_HTTP_BODY_STAGE)
			return lb_http_body_feed(a, bytes + i, n - i);
		if (a->bytes++ >= HEAD_MAX)
			return lb_answer_bad(a, "no status in 16 KiB");
		if (a->stage != HTTP_STATUS)
			http_feed_headers(a, bytes[i]);
		else
			verdict = http_feed_status_line(a, bytes[i]);
		if (verdict != LB_VERDICT_MORE)
			return verdict;
		/* The byte behind the status may be the end of its line. */
		if (a->stage >= LB_HTTP_BODY_STAGE)
			return lb_http_body_feed(a, bytes + i, n - i);
	}
	return LB_VERDICT_MORE;
}

const struct lb_check_ops lb_check_http = {
	.request = http_request,
	.feed = http_feed,
	.end = lb_http_body_end,
	.server_closes = true, /* a server may give up a response when its client closes first */
};
