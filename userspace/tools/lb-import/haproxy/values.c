/* SPDX-License-Identifier: MIT */
/* Reads HAProxy's times, options and addresses. */
#include <ctype.h>
#include <string.h>

#include "base/cleanup.h"
#include "tools/lb-import/haproxy/haproxy.h"

uint64_t lb_haproxy_time(const struct lb_stmt *s, const char *word)
{
	static const struct {
		const char *name;
		uint64_t ms;
	} units[] = {{"", 1},          {"ms", 1},      {"s", LB_SECOND},
		     {"m", LB_MINUTE}, {"h", LB_HOUR}, {"d", LB_DAY}};
	const char *text = lb_stmt_fixed(s, word), *unit = text;
	uint64_t n;

	if (lb_word_digits(&unit, &n) && n <= UINT32_MAX) {
		if (!strcmp(unit, "us"))
			return (n + 999) / 1000;
		for (size_t i = 0; i < LB_ARRAY_SIZE(units); i++)
			if (!strcmp(unit, units[i].name))
				return n * units[i].ms;
	}
	lb_stmt_fail(s, "%s: expected a time like 5s, found \"%.40s\"", lb_stmt_word(s, 0), text);
}

const struct lb_stmt *lb_haproxy_timeout(const struct lb_stmt *proxy, const char *name,
					 uint64_t *ms)
{
	const char *old = !strcmp(name, "connect")  ? "|contimeout"
			  : !strcmp(name, "client") ? "|clitimeout"
			  : !strcmp(name, "server") ? "|srvtimeout"
						    : "";
	const struct lb_stmt *s =
		lb_stmt_setting(proxy, lb_job_print(proxy->job, "timeout %s%s", name, old));

	*ms = s ? lb_haproxy_time(s, lb_stmt_word(s, lb_stmt_is(s, "timeout") ? 2 : 1)) : 0;
	return *ms ? s : NULL;
}

const struct lb_stmt *lb_haproxy_option(const struct lb_stmt *proxy, const char *name)
{
	const struct lb_stmt *s = lb_stmt_setting(
		proxy, lb_job_print(proxy->job, "option %s|no option %s", name, name));

	return lb_stmt_is(s, "option") ? s : NULL;
}

const char *lb_haproxy_value(const struct lb_stmt *s, const char *keyword)
{
	size_t i = lb_stmt_search(s, 1, keyword);

	return i ? lb_stmt_word(s, i + 1) : "";
}

const struct lb_stmt *lb_haproxy_global(const struct lb_stmt *s, const char *list)
{
	while (s->parent)
		s = s->parent;
	return lb_stmt_find(lb_stmt_find(s, "global"), list);
}

/* HAProxy reads a relative <path> of <s> from its working directory, or from `default-path`. */
static const char *haproxy_default_path(const struct lb_stmt *s, const char *path)
{
	const struct lb_stmt *from = path[0] == '/' ? NULL : lb_haproxy_global(s, "default-path");

	if (lb_stmt_is(from, "default-path origin"))
		return lb_job_print(s->job, "%s/%s", lb_stmt_word(from, 2), path);
	if (lb_stmt_is(from, "default-path parent"))
		path = lb_job_print(s->job, "../%s", path);
	else if (!lb_stmt_is(from, "default-path config"))
		return path;
	return lb_source_beside(s->job, s->file, path);
}

const char *lb_haproxy_path(const struct lb_stmt *s, const char *base, const char *path)
{
	const struct lb_stmt *folder = path[0] == '/' ? NULL : lb_haproxy_global(s, base);

	if (folder)
		path = lb_job_print(s->job, "%s/%s", lb_stmt_word(folder, 1), path);
	return lb_source_absolute(s->job, haproxy_default_path(s, path));
}

bool lb_haproxy_is_http(const struct lb_stmt *proxy)
{
	return lb_stmt_is(lb_stmt_setting(proxy, "mode"), "mode http");
}

bool lb_haproxy_is_disabled(const struct lb_stmt *proxy)
{
	return lb_stmt_is(lb_stmt_setting(proxy, "disabled|enabled"), "disabled");
}

/* In an address, HAProxy expands $NAME and ${NAME} also outside of double quotes. */
static const char *haproxy_expand(const struct lb_stmt *s, const char *word)
{
	struct lb_buffer b = {.job = s->job};

	while (*word) {
		const char *name = word + 1 + (word[1] == '{'), *end = name;

		while (*word == '$' && (isalnum((unsigned char)*end) || *end == '_'))
			end++;
		if (end == name || (word[1] == '{' && *end != '}')) {
			lb_buffer_add(&b, word++, 1);
			continue;
		}
		lb_word_add_variable(&b, lb_job_copy(s->job, name, (size_t)(end - name)), NULL);
		word = end + (word[1] == '{');
	}
	return lb_buffer_take(&b);
}

/* See lb_haproxy_address.host. HAProxy needs no brackets before a port, but lb.yaml does. */
static const char *haproxy_host(const struct lb_stmt *s, const char *host, bool has_port)
{
	const char *guess = lb_stmt_guess(s, host);
	size_t size = strlen(host);

	if (lb_word_has_variable(host))
		return has_port && guess[0] != '[' && strchr(guess, ':')
			       ? lb_job_print(s->job, "[%s]", host)
			       : host;
	return size >= 2 && host[0] == '[' && host[size - 1] == ']'
		       ? lb_job_copy(s->job, host + 1, size - 2)
		       : host;
}

bool lb_haproxy_address(const struct lb_stmt *s, const char *word, struct lb_haproxy_address *ret)
{
	const char *family = word, *colon = NULL, *at = strchr(word, '@');
	size_t size;

	if (word[0] == '/' ||
	    (at && !lb_word_among(word, "ip@*|ipv4@*|ipv6@*|tcp*|udp*|stream+ip*")))
		return false;
	word = haproxy_expand(s, at ? at + 1 : word);
	for (at = word; *at; at++)
		if (at[0] == LB_MARK && at[1] == '{' && strchr(at, '}'))
			at = strchr(at, '}');
		else if (*at == ':' || *at == ']')
			colon = *at == ':' ? at : NULL;
	size = colon ? (size_t)(colon - word) : strlen(word);
	ret->port = colon ? colon + 1 : "";
	ret->host = haproxy_host(s, lb_job_copy(s->job, word, size), colon);
	if (!strcmp(ret->host, "0"))
		ret->host = "0.0.0.0";
	if (lb_word_among(family, "ipv6@*|tcp6@*|udp6@*|stream+ipv6@*") &&
	    (!size || !strcmp(ret->host, "*")))
		ret->host = "::";
	return true;
}
