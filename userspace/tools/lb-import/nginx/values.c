/* SPDX-License-Identifier: MIT */
/* Reads nginx's times, switches, parameters and paths. */
#include <string.h>

#include "base/cleanup.h"
#include "tools/lb-import/nginx/nginx.h"
#include "tools/lb-import/source.h"

uint64_t lb_nginx_time(const struct lb_stmt *s, const char *word)
{
	static const struct {
		const char *name;
		uint64_t ms;
	} units[] = {{"ms", 1},          {"s", LB_SECOND},    {"m", LB_MINUTE},
		     {"h", LB_HOUR},     {"d", LB_DAY},       {"w", 7 * LB_DAY},
		     {"M", 30 * LB_DAY}, {"y", 365 * LB_DAY}, {"", LB_SECOND}};
	const char *at = word;
	uint64_t ms = 0, n;

	do {
		size_t i = 0;

		if (!lb_word_digits(&at, &n) || n > UINT32_MAX / 16 || ms > INT64_MAX)
			lb_stmt_fail(s, "%s: expected a time like 5s, found \"%.40s\"",
				     lb_stmt_word(s, 0), word);
		while (i + 1 < LB_ARRAY_SIZE(units) && !lb_word_after(at, units[i].name))
			i++;
		ms += n * units[i].ms;
		at += strlen(units[i].name);
		at += strspn(at, " ");
	} while (*at);
	return ms;
}

void lb_nginx_set_time(struct lb_node *map, const char *path, const struct lb_stmt *server,
		       const char *name, uint64_t fallback)
{
	const struct lb_stmt *s = lb_stmt_setting(server, name);

	lb_shared_limit(map, path, s, s ? lb_nginx_time(s, lb_stmt_word(s, 1)) : fallback,
			strstr(path, "idle") ? 365 * LB_DAY : LB_HOUR);
}

const char *lb_nginx_value(const struct lb_stmt *block, const char *name)
{
	return lb_stmt_word(lb_stmt_setting(block, name), 1);
}

bool lb_nginx_is_on(const struct lb_stmt *block, const char *name)
{
	return !strcmp(lb_nginx_value(block, name), "on");
}

bool lb_nginx_expects_answers(const struct lb_stmt *server)
{
	return strcmp(lb_nginx_value(server, "proxy_responses"), "0");
}

const char *lb_nginx_parameter(const struct lb_stmt *s, const char *prefix)
{
	const char *value = NULL;

	for (size_t i = s ? s->words.count : 0; i > 1 && !value; i--)
		value = lb_word_after(lb_stmt_word(s, i - 1), prefix);
	return value;
}

void lb_nginx_set_file(struct lb_node *map, const char *path, const struct lb_stmt *s)
{
	const char *file = lb_stmt_word(s, 1);

	if (!s)
		return;
	if (strchr(file, '$'))
		lb_remark_outage(
			s,
			"a file name cannot have variables: list the files in `tls.certificates`");
	file = lb_source_beside(s->job, s->job->main_file, file);
	lb_node_text(map, path, lb_source_absolute(s->job, file))->from = s;
}
