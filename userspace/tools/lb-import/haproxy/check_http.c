/* SPDX-License-Identifier: MIT */
/* Translates `option httpchk` and the `http-check` rules. */
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "base/pattern.h"
#include "tools/lb-import/checks.h"
#include "tools/lb-import/haproxy/check.h"

/* These two are options of the proxy. All other `http-check` statements make one list. */
#define SWITCHES "http-check disable-on-404|http-check send-state"
#define RULES \
	"http-check connect|http-check send|http-check expect|http-check comment|http-check set-*"

#define STATUS_MIN 100
#define STATUS_END 600

/* --- the request ------------------------------------------------------------------------------ */

/* The option and `http-check send` are merged: the later one replaces the parts that it has. */
static void http_set_headers(struct lb_node *check, const struct lb_stmt *s,
			     const struct lb_array *headers)
{
	if (headers->count && lb_node_get(check, "host"))
		lb_node_move(lb_node_get(check, "host"), NULL);
	if (headers->count && lb_node_get(check, "headers"))
		lb_node_move(lb_node_get(check, "headers"), NULL);
	for (size_t i = 0; i < headers->count; i++) {
		const char *header = headers->at[i];

		if (strchr(header, '%'))
			lb_remark_routing(s, "a header with a log format is left out");
		else if (!strncasecmp(header, "host:", 5))
			lb_node_text(check, "host", header + 5 + strspn(header + 5, " "))->from = s;
		else if (strncasecmp(header, "content-length:", 15) != 0)
			lb_node_text(check, "headers[]", header)->from = s;
	}
}

static void http_set_version(struct lb_node *check, const struct lb_stmt *s, const char *version)
{
	if (!lb_word_among(version, "HTTP/1.0|HTTP/1.1"))
		lb_remark_routing(s, "the check now uses HTTP/1.1, not `%.20s`", version);
	lb_node_word(check, "http_version", strcmp(version, "HTTP/1.0") ? "1.1" : "1.0");
}

/* `option httpchk [[METHOD] URI [VERSION [HOST]]]`. Headers and a body may follow in VERSION. */
static void http_read_option(struct lb_node *check, const struct lb_stmt *o)
{
	const char *version = lb_stmt_word(o, 4), *body = strstr(version, "\r\n\r\n");
	struct lb_array lines = lb_word_split(
		o->job, body ? lb_job_copy(o->job, version, (size_t)(body - version)) : version,
		"\r\n");

	if (o->words.count > 3)
		lb_node_text(check, "method", lb_stmt_word(o, 2))->from = o;
	if (o->words.count > 2)
		lb_node_text(check, "path", lb_stmt_word(o, o->words.count > 3 ? 3 : 2))->from = o;
	if (!lines.count)
		return;
	http_set_version(check, o, lines.at[0]);
	if (o->words.count > 5)
		lb_job_push(o->job, &lines, lb_job_print(o->job, "Host: %s", lb_stmt_word(o, 5)));
	http_set_headers(check, o, &(struct lb_array){lines.at + 1, lines.count - 1, 0});
	if (body && body[4])
		lb_node_text(check, "body", body + 4)->from = o;
}

static void http_read_send(struct lb_node *check, const struct lb_stmt *s)
{
	struct lb_array headers = {0};

	for (size_t i = 2; i < s->words.count; i += 2) {
		const char *name = lb_stmt_word(s, i), *value = lb_stmt_word(s, i + 1);

		if (!strcmp(name, "hdr"))
			lb_job_push(
				s->job, &headers,
				lb_job_print(s->job, "%s: %s", value, lb_stmt_word(s, ++i + 1)));
		else if (!strcmp(name, "meth"))
			lb_node_text(check, "method", value)->from = s;
		else if (!strcmp(name, "ver"))
			http_set_version(check, s, value);
		else if (lb_word_among(name, "uri|body") ||
			 (lb_word_among(name, "uri-lf|body-lf") && !strchr(value, '%')))
			lb_node_text(check, name[0] == 'u' ? "path" : "body", value)->from = s;
		else if (strcmp(name, "comment") != 0)
			lb_remark_routing(s, "`%.40s` with a log format has no counterpart", name);
	}
	http_set_headers(check, s, &headers);
}

/* --- the response ----------------------------------------------------------------------------- */

static bool http_match_statuses(const struct lb_stmt *s, const char *regex, bool *matches)
{
	char problem[LB_PATTERN_PROBLEM_BYTES], status[16];
	struct lb_pattern *pattern = NULL;
	uint32_t work = 0;
	int found = lb_pattern_new(&pattern, regex, strlen(regex), problem);

	for (unsigned int i = STATUS_MIN; i < STATUS_END && found >= 0; i++) {
		snprintf(status, sizeof(status), "%u", i);
		found = lb_pattern_find(pattern, status, strlen(status), NULL, &work);
		matches[i] = found == 1;
	}
	lb_pattern_free(&pattern);
	lb_job_spend(s->job, 16 * (size_t)work + 20000);
	return found >= 0;
}

/* Clears the statuses in <passes> that <e> refuses. False: it cannot be read. */
static bool http_filter_statuses(const struct lb_stmt *s, const struct lb_haproxy_expect *e,
				 bool *passes)
{
	const char *at = lb_stmt_fixed(s, e->value);
	bool matches[STATUS_END] = {0};

	if (!strcmp(e->kind, "rstatus") && !http_match_statuses(s, at, matches))
		return false;
	while (!strcmp(e->kind, "status") && *at) {
		uint64_t from, to;

		if (!lb_word_digits(&at, &from))
			return false;
		to = from;
		if (*at == '-' && (at++, !lb_word_digits(&at, &to)))
			return false;
		for (; from <= to && from < STATUS_END; from++)
			matches[from] = true;
		at += *at == ',';
	}
	for (size_t i = STATUS_MIN; i < STATUS_END; i++)
		passes[i] &= matches[i] != e->negated;
	return true;
}

static void http_write_statuses(struct lb_node *check, const bool *passes)
{
	struct lb_job *job = check->from->job;

	/* Statuses below 200 are no final answers. */
	for (size_t from = 200, to; from < STATUS_END; from = to + 1) {
		for (to = from; to < STATUS_END && passes[to];)
			to++;
		if (to > from + 1)
			lb_node_word(check, "expect_status[]",
				     lb_job_print(job, "%zu-%zu", from, to - 1));
		else if (to > from)
			lb_node_number(check, "expect_status[]", from);
	}
}

static void http_read_expect(struct lb_node *check, const struct lb_stmt *s, bool *passes)
{
	struct lb_haproxy_expect e = lb_haproxy_check_read_expect(s);
	bool is_regex = !strcmp(e.kind, "rstring");
	const char *key = is_regex    ? "expect_pattern"
			  : e.negated ? "expect_lacks"
				      : "expect_contains";

	if (is_regex && e.negated)
		e.value = lb_job_print(s->job, "%s(?s:.)",
				       lb_checks_pattern_against(s->job, e.value));
	else if (is_regex)
		e.value = lb_checks_pattern(s->job, e.value);
	if (lb_word_among(e.kind, "string|rstring") && !lb_node_get(check, key))
		lb_node_text(check, key, e.value)->from = s;
	else if (lb_word_among(e.kind, "string|rstring"))
		lb_remark_routing(s, "a check has one `%s`, so this one is left out", key);
	else if (!lb_word_among(e.kind, "status|rstatus") || !http_filter_statuses(s, &e, passes))
		lb_remark_routing(s, "this `%.40s` has no counterpart and is left out", e.kind);
}

static void http_write_expectations(struct lb_node *check, const struct lb_stmt *last,
				    const bool *passes)
{
	http_write_statuses(check, passes);
	if (!lb_node_get(check, "expect_status"))
		lb_remark_routing(last, "no final status passes in HAProxy; now 200-399 do");
	/* For HAProxy, an empty body fails every search. */
	if (lb_node_get(check, "expect_lacks") && !lb_node_get(check, "expect_contains") &&
	    !lb_node_get(check, "expect_pattern"))
		lb_node_text(check, "expect_pattern", "(?s).");
}

/* --- the list of rules ------------------------------------------------------------------------ */

static void http_read_switches(struct lb_haproxy_dialogue *d)
{
	const struct lb_stmt *state = lb_stmt_setting(d->backend, "http-check send-state");
	const struct lb_stmt *pause = lb_stmt_setting(d->backend, "http-check disable-on-404");

	if (state)
		lb_remark_note(state, "checks no longer have the header X-Haproxy-Server-State");
	if (pause)
		lb_node_number(d->node, "pause_status[]", 404)->from = pause;
}

/* The option's request is the first rule of a list, and a section's own list replaces it too. */
static void http_inherit_request(struct lb_haproxy_dialogue *d, const struct lb_stmt *holder)
{
	if (holder == d->option->parent || lb_stmt_find(holder, "http-check send"))
		return;
	http_read_option(d->node, d->option);
	lb_remark_routing(lb_stmt_find(holder, RULES),
			  "since HAProxy 2.2, this rule discards the inherited `option httpchk`, "
			  "and all checks fail; now they send its request");
}

void lb_haproxy_check_http(struct lb_haproxy_dialogue *d)
{
	const struct lb_stmt *holder = lb_stmt_holder(d->backend, RULES "|option httpchk");
	const struct lb_stmt *expect = NULL;
	struct lb_node *check = d->node;
	bool passes[STATUS_END];

	memset(passes, true, sizeof(passes));
	lb_node_word(check, "protocol", "http");
	lb_node_text(check, "method", "OPTIONS");
	lb_node_word(check, "http_version", "1.0");
	lb_node_word(check, "default_headers", "false");
	http_inherit_request(d, holder);
	lb_stmt_each (s, holder) {
		if (lb_stmt_is(s, "http-check connect") && !lb_haproxy_check_connect(d, s, expect))
			break;
		if (s == d->option) {
			http_read_option(check, s);
		} else if (lb_stmt_is(s, "http-check send")) {
			http_read_send(check, s);
		} else if (lb_stmt_is(s, "http-check expect")) {
			http_read_expect(check, s, passes);
			expect = s;
		} else if (lb_stmt_is(s, "http-check comment")) {
			lb_remark_skip(s, NULL);
		} else if (lb_stmt_is(s, "http-check") &&
			   !lb_stmt_is(s, "http-check connect|" SWITCHES)) {
			lb_remark_unknown(s);
		}
	}
	if (expect)
		http_write_expectations(check, expect, passes);
	http_read_switches(d);
}
