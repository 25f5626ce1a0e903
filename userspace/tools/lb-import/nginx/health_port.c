/* SPDX-License-Identifier: MIT */
/*
 * See health_port.h. In `http`, `return` acts before access rules, limits and passwords, so these
 * change nothing for its clients.
 */
#include "tools/lb-import/nginx/health_port.h"

#include <string.h>
#include <strings.h>

#include "tools/lb-import/health_port.h"
#include "tools/lb-import/nginx/nginx.h"

#define ANSWERS "return|stub_status|deny all"
#define HARMLESS                                                                            \
	"access_log|error_log|log_*|server_name|server_tokens|keepalive_*|sendfile|"        \
	"tcp_*|gzip*|client_*|send_timeout|charset|allow|deny|satisfy|auth_basic*|limit_*|" \
	"status_zone|index|types*|reset_timedout_connection"
/* These change an answer also from the block `http`. */
#define INHERITED "error_page|add_header|add_trailer|expires|more_*|rewrite_by_*|header_filter_*"
#define LISTEN_HARMLESS                                                               \
	"default_server|default|reuseport|bind|deferred|backlog=*|rcvbuf=*|sndbuf=*|" \
	"fastopen=*|so_keepalive=*|ipv6only=*"

static const char *health_port_of(const struct lb_stmt *listen)
{
	const char *word = listen ? lb_stmt_word(listen, 1) : "80", *colon = strrchr(word, ':');

	if (colon && !strchr(colon, ']'))
		return colon + 1;
	return word[strspn(word, "0123456789")] ? "80" : word;
}

/* Adds the address of <s>; NULL: the default of `http`. */
static void health_listen(struct lb_node *port, const struct lb_stmt *s)
{
	const char *word = lb_stmt_word(s, 1);
	size_t size = word[0] == '[' ? strcspn(word, "]") : strcspn(word, ":");
	const char *host =
		lb_job_copy(port->from->job, word + (word[0] == '['), size - (word[0] == '['));

	for (size_t i = 2; s && i < s->words.count; i++)
		if (!lb_word_among(lb_stmt_word(s, i), LISTEN_HARMLESS)) {
			lb_remark_outage(s,
					 "this address is left out: a health port has no `%.60s`",
					 lb_stmt_word(s, i));
			return;
		}
	if (lb_word_after(word, "unix:")) {
		lb_remark_outage(s, "this address is left out: a health port needs an IP address");
		return;
	}
	if (!strcmp(host, "localhost"))
		host = "127.0.0.1";
	lb_shared_listen(port, s ?: port->from, word[strspn(word, "0123456789")] ? host : "",
			 health_port_of(s), lb_stmt_search(s, 2, "ipv6only=off"));
}

static struct lb_node *health_begin(const struct lb_stmt *server)
{
	struct lb_node *port = lb_health_port_new(server);

	if (!lb_stmt_find(server, "listen"))
		health_listen(port, NULL);
	lb_stmt_each (s, server)
		if (lb_stmt_is(s, "listen"))
			health_listen(port, s);
	return port;
}

/* The statement that answers in <block>, or NULL. */
static const struct lb_stmt *health_answer_in(const struct lb_stmt *block)
{
	lb_stmt_each (s, block)
		if (lb_stmt_is(s, "return"))
			return s;
	return lb_stmt_find(block, "stub_status") ?: lb_stmt_find(block, "deny all");
}

static bool health_is_content_type(const struct lb_stmt *s)
{
	return lb_stmt_is(s, "add_header") && !strcasecmp(lb_stmt_word(s, 1), "Content-Type");
}

/* The pattern of `path` for <location>. NULL: it has none. */
static const char *health_pattern_of(const struct lb_stmt *location)
{
	const char *first = lb_stmt_word(location, 1);
	const char *path = lb_stmt_word(location, location->words.count - 1);

	if (location->words.count == 2)
		path += strspn(path, "=^~");
	if (first[0] == '~' || path[0] != '/' || strpbrk(path, "*?"))
		return NULL;
	return first[0] == '=' ? path : lb_job_print(location->job, "%s*", path);
}

static void health_write_path(struct lb_node *port, const struct lb_stmt *block,
			      const char *pattern)
{
	const struct lb_stmt *s = health_answer_in(block);
	const struct lb_stmt *headers = lb_stmt_holder(block, "add_header");
	struct lb_health_answer answer = {403, .type = lb_nginx_value(block, "default_type")};
	const char *code = lb_stmt_word(s, 1);

	if (lb_stmt_is(s, "stub_status")) {
		answer = (struct lb_health_answer){200, LB_HEALTH_PAGE_BODY};
		lb_health_port_replace_page(s);
	} else if (lb_stmt_is(s, "return")) {
		answer.body = lb_stmt_word(s, 2);
		if (!lb_word_digits(&code, &answer.status) || answer.status / 100 == 3 ||
		    answer.status == 444) {
			lb_remark_outage(s, "this is left out: a health port neither redirects nor "
					    "closes without an answer");
			return;
		}
		if (strchr(answer.body, '$'))
			lb_remark_differs(s, "the variables in this text are not replaced");
	}
	lb_stmt_each (header, headers)
		if (health_is_content_type(header))
			answer.type = lb_stmt_word(header, 2);
	lb_health_port_path(port, s, pattern, &answer);
}

static void health_account_for(const struct lb_stmt *block, const char *carried)
{
	lb_stmt_each (s, block) {
		if (lb_stmt_is(s, carried) || lb_stmt_is(s, "default_type|root") ||
		    health_is_content_type(s))
			continue;
		if (lb_stmt_is(s, HARMLESS))
			lb_remark_skip(s, NULL);
		else
			lb_remark_unknown(s);
	}
}

/* Other paths are files. Without a `root`, nginx has none but its welcome page. */
static void health_write_locations(struct lb_node *port, const struct lb_stmt *server)
{
	struct lb_array patterns = {0};
	bool has_all = false;

	lb_stmt_each (s, server) {
		const char *pattern = lb_stmt_is(s, "location") ? health_pattern_of(s) : NULL;

		if (pattern && health_answer_in(s)) {
			lb_job_push(s->job, &patterns, pattern);
			has_all |= !strcmp(pattern, "/*");
			health_account_for(s, ANSWERS);
		} else if (lb_stmt_is(s, "location")) {
			lb_remark_outage(s,
					 "this is left out: a health port has only fixed answers, "
					 "for paths and their beginnings");
		}
	}
	if (!has_all && lb_stmt_setting(server, "root"))
		lb_remark_outage(lb_stmt_setting(server, "root"), "a health port serves no files");
	lb_health_port_sort(server->job, &patterns);
	for (size_t i = 0; i < patterns.count; i++)
		lb_stmt_each (s, server)
			if (lb_stmt_is(s, "location") && health_answer_in(s) &&
			    !strcmp(health_pattern_of(s) ?: "", patterns.at[i]))
				health_write_path(port, s, patterns.at[i]);
}

static bool health_is_probed(const struct lb_stmt *server)
{
	lb_stmt_each (s, server)
		if (lb_stmt_is(s, "return 2*") ||
		    (lb_stmt_is(s, "location") && lb_stmt_find(s, "return 2*|stub_status")))
			return true;
	return false;
}

/* Whether another server has a port of <server>, so that the header Host may choose. */
static bool health_shares_port(const struct lb_stmt *server)
{
	lb_stmt_each (other, server->parent) {
		if (other == server || !lb_stmt_is(other, "server"))
			continue;
		lb_stmt_each (ours, server)
			lb_stmt_each (theirs, other)
				if (lb_stmt_is(ours, "listen") && lb_stmt_is(theirs, "listen") &&
				    !strcmp(health_port_of(ours), health_port_of(theirs)))
					return true;
	}
	return false;
}

static void health_server(const struct lb_stmt *server)
{
	struct lb_node *port;

	if (!health_is_probed(server) || health_shares_port(server)) {
		lb_remark_outage(server, "this server of `http` is left out: keep nginx running "
					 "for it");
		return;
	}
	port = health_begin(server);
	health_account_for(server, "listen|location|return");
	lb_stmt_each (s, server->parent)
		if (lb_stmt_is(s, INHERITED) && !health_is_content_type(s))
			lb_remark_unknown(s);
	if (lb_stmt_find(server, "return"))
		health_write_path(port, server, "*");
	else
		health_write_locations(port, server);
	if (lb_node_get(port, "paths"))
		lb_health_port_add(port);
}

void lb_nginx_health_ports(const struct lb_stmt *http)
{
	lb_stmt_each (s, http)
		if (lb_stmt_is(s, "server"))
			health_server(s);
}

bool lb_nginx_greeting(const struct lb_stmt *server)
{
	const struct lb_stmt *text = lb_stmt_find(server, "return");
	struct lb_node *port;

	if (!text || strchr(lb_stmt_word(text, 1), '$') || !lb_stmt_find(server, "listen") ||
	    lb_stmt_setting(server, "deny|limit_conn|proxy_pass|ssl_preread on"))
		return false;
	port = health_begin(server);
	health_account_for(server, "listen|return");
	lb_node_text(port, "greeting", lb_stmt_word(text, 1));
	lb_health_port_add(port);
	return true;
}
