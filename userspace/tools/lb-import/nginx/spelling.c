/* SPDX-License-Identifier: MIT */
/*
 * nginx ignores letter case in switches, and in the names of variables. This file gives each such
 * word one spelling, so that the others can compare words exactly.
 */
#include <ctype.h>
#include <string.h>

#include "tools/lb-import/nginx/nginx.h"

#define SWITCHES                                                                                  \
	"proxy_protocol|proxy_half_close|proxy_socket_keepalive|proxy_next_upstream|ssl_preread|" \
	"limit_conn_dry_run|ssl_session_tickets|proxy_ssl|proxy_ssl_verify|proxy_ssl_server_name"
#define WITH_VARIABLES "proxy_pass|proxy_bind|map|set|hash|limit_conn_zone"

/* The values that <s> may have; NULL: it is no choice among words. */
static const char *spelling_choices(const struct lb_stmt *s)
{
	if (lb_stmt_is(s, "ssl_verify_client"))
		return "on|off|optional|optional_no_ca";
	if (lb_stmt_is(s, "ssl_protocols"))
		return "SSLv2|SSLv3|TLSv1|TLSv1.1|TLSv1.2|TLSv1.3";
	return lb_stmt_is(s, SWITCHES) ? "on|off" : NULL;
}

static char *spelling_lower_variables(struct lb_job *job, const char *word)
{
	char *copy = lb_job_copy(job, word, strlen(word));
	bool in_name = false;

	for (char *c = copy; *c; c++) {
		in_name =
			*c == '$' || (in_name && (isalnum((unsigned char)*c) || strchr("_{", *c)));
		if (in_name)
			*c = (char)tolower((unsigned char)*c);
	}
	return copy;
}

void lb_nginx_respell(const struct lb_stmt *block)
{
	lb_stmt_each (s, block) {
		const char *choices = spelling_choices(s);

		if (choices && s->words.count < 2)
			lb_stmt_fail(s, "%s: expected %s", lb_stmt_word(s, 0), choices);
		for (size_t i = 1; i < s->words.count; i++) {
			const char *word = lb_stmt_word(s, i);

			if (choices)
				s->words.at[i] = lb_stmt_choice(s, word, choices, strcasecmp);
			else if (lb_stmt_is(s, WITH_VARIABLES))
				s->words.at[i] = spelling_lower_variables(s->job, word);
		}
		if (lb_stmt_is(s, "server|upstream"))
			lb_nginx_respell(s);
	}
}
