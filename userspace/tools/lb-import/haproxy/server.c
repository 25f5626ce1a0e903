/* SPDX-License-Identifier: MIT */
/* Reads the options of HAProxy's `server`, `server-template` and `default-server`. */
#include <string.h>

#include "tools/lb-import/haproxy/tls.h"

/* Without these options, which are not carried over, other servers get the clients. */
#define ROUTING "observe|agent-*|non-stick|socks4|namespace"
/* Options without a value. Each can be turned off by "no-". */
#define FLAGS                                                                               \
	"backup|check|check-ssl|check-send-proxy|disabled|enabled|send-proxy*|agent-check|" \
	"non-stick|stick|tfo|check-via-socks4|no-*|check-reuse-pool|" LB_HAPROXY_TLS_FLAGS
#define CARRIED                                                                                  \
	"backup|check|check-ssl|check-send-proxy|check-sni|disabled|enabled|send-proxy|"         \
	"send-proxy-v2*|addr|port|inter|fastinter|downinter|fall|rise|weight|maxconn|slowstart|" \
	"on-marked-down|on-marked-up|resolvers|resolve-prefer|init-addr|source|usesrc|tcp-ut|"   \
	"minconn|maxqueue|stick|track|init-state|no-check*|no-backup|no-send-*"                  \
	"|" LB_HAPROXY_TLS_OF_SERVER
#define HARMLESS                                                       \
	"id|guid|cookie|tfo|no-*|pool-*|max-reuse|resolve-opts|log-*|" \
	"agent-port|agent-addr|agent-inter|agent-send|error-limit|on-error|hash-key"

static void server_read_options(struct lb_array *options, const struct lb_stmt *s, size_t i)
{
	for (; i < s->words.count; i++) {
		struct lb_haproxy_option *o = lb_job_new(s->job, struct lb_haproxy_option);

		*o = (struct lb_haproxy_option){.s = s, .name = lb_stmt_word(s, i), .value = ""};
		lb_job_spend(s->job, 256);
		if (!o->name[0]) {
			lb_remark_note(
				s, "HAProxy ignores what follows an empty word, so it is left out");
			return;
		}
		if (!lb_word_among(o->name, FLAGS))
			o->value = lb_stmt_word(s, ++i);
		if (lb_word_among(o->name, HARMLESS) && !lb_word_among(o->name, CARRIED))
			lb_remark_skip(s, o->name);
		else if (!lb_word_among(o->name, CARRIED))
			lb_remark(lb_word_among(o->name, ROUTING) ? LB_RANK_ROUTING : LB_RANK_OTHER,
				  s, "the option `%.60s` has no counterpart and is left out",
				  o->name);
		lb_job_push(s->job, options, o);
	}
}

static void server_inherit(struct lb_array *options, const struct lb_stmt *defaults)
{
	if (!defaults)
		return;
	server_inherit(options, defaults->inherits);
	lb_stmt_each (s, defaults)
		if (lb_stmt_is(s, "default-server"))
			server_read_options(options, s, 1);
}

struct lb_array lb_haproxy_servers(const struct lb_stmt *backend)
{
	struct lb_array servers = {0}, defaults = {0};
	struct lb_job *job = backend->job;

	server_inherit(&defaults, backend->inherits);
	lb_stmt_each (s, backend) {
		struct lb_haproxy_server *server;

		/* It applies only to the servers that follow it. */
		if (lb_stmt_is(s, "default-server"))
			server_read_options(&defaults, s, 1);
		if (!lb_stmt_is(s, "server|server-template"))
			continue;
		server = lb_job_new(job, struct lb_haproxy_server);
		server->s = s;
		for (size_t i = 0; i < defaults.count; i++)
			lb_job_push(job, &server->options, defaults.at[i]);
		server_read_options(&server->options, s, lb_stmt_is(s, "server") ? 3 : 4);
		lb_job_push(job, &servers, server);
	}
	return servers;
}

const struct lb_haproxy_option *lb_haproxy_server_option(const struct lb_haproxy_server *server,
							 const char *list)
{
	lb_job_spend(server->s->job, 8 * server->options.count);
	for (size_t i = server->options.count; i--;) {
		const struct lb_haproxy_option *o = server->options.at[i];
		const char *negated = lb_word_after(o->name, "no-");

		if (lb_word_among(negated ?: o->name, list))
			return negated ? NULL : o;
	}
	return NULL;
}

bool lb_haproxy_server_is_disabled(const struct lb_haproxy_server *server)
{
	const struct lb_haproxy_option *o = lb_haproxy_server_option(server, "disabled|enabled");

	return o && !strcmp(o->name, "disabled");
}

/* The first server that has another value than the first one of all, or NULL. */
static const struct lb_haproxy_server *server_find_other(const struct lb_array *servers,
							 const char *list)
{
	const struct lb_haproxy_option *a = lb_haproxy_server_option(servers->at[0], list);

	for (size_t i = 1; i < servers->count; i++) {
		const struct lb_haproxy_option *b = lb_haproxy_server_option(servers->at[i], list);

		if (!a != !b ||
		    (a && b && (strcmp(a->name, b->name) || strcmp(a->value, b->value))))
			return servers->at[i];
	}
	return NULL;
}

bool lb_haproxy_servers_agree(const struct lb_array *servers, const char *list)
{
	return !server_find_other(servers, list);
}

const struct lb_haproxy_option *lb_haproxy_common_option(const struct lb_array *servers,
							 const char *list)
{
	const struct lb_haproxy_server *other, *first;

	if (!servers->count)
		return NULL;
	first = servers->at[0];
	other = server_find_other(servers, list);
	if (other)
		lb_remark_routing(other->s,
				  "`%.*s` holds for all servers together, so it is that of %s",
				  (int)strcspn(list, "|*"), list, lb_stmt_word(first->s, 1));
	return lb_haproxy_server_option(first, list);
}
