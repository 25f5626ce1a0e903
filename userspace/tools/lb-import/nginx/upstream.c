/* SPDX-License-Identifier: MIT */
/* Translates an `upstream` of nginx, or the one address of a `proxy_pass`. */
#include <string.h>

#include "base/server_addr.h"
#include "tools/lb-import/nginx/nginx.h"
#include "tools/lb-import/unix_socket.h"

#define PARAMETERS  "weight=*|max_conns=*|max_fails=*|fail_timeout=*|backup|down|resolve|service=*"
#define METHODS     "least_conn|hash|random|least_time|ip_hash"
#define RETRIES_MAX 255

struct upstream {
	struct lb_node *pool;
	const struct lb_stmt *server; /* the block that passes clients here */
	const struct lb_stmt *first;  /* the first of its servers */
	size_t count, backups;
	bool has_names, resolves;
	bool is_udp, is_one_way; /* nginx ends a session as soon as it has sent its datagram */
	uint64_t max_fails, fail_timeout_ms;
};

/* False: the server is left out. */
static bool upstream_add_address(struct upstream *u, const struct lb_stmt *s, const char *address)
{
	char host[256] = "";
	uint16_t port;

	if (!strncasecmp(address, "unix:", strlen("unix:")))
		address = lb_unix_socket_at(s, address + strlen("unix:"));
	else if (lb_server_addr_split(address, host, sizeof(host), &port) ||
		 lb_shared_is_name(host))
		u->has_names = true;
	if (!address)
		return false;
	lb_shared_backend(u->pool, s, address);
	u->count++;
	return true;
}

/* The last server that works is never ejected, so the limits of such a backup do not matter. */
static bool upstream_is_only_backup(const struct lb_stmt *server)
{
	lb_stmt_each (s, server->parent)
		if ((s == server) != (lb_stmt_search(s, 2, "backup") != 0))
			return false;
	return true;
}

static void upstream_read_failures(struct upstream *u, const struct lb_stmt *s)
{
	const char *fails = lb_nginx_parameter(s, "max_fails="),
		   *time = lb_nginx_parameter(s, "fail_timeout=");
	uint64_t max_fails = fails ? lb_stmt_number(s, fails) : 1;
	uint64_t ms = time ? lb_nginx_time(s, time) : 10 * LB_SECOND;

	if (!u->first) {
		u->first = s;
		u->max_fails = max_fails;
		u->fail_timeout_ms = ms;
	} else if ((max_fails != u->max_fails || (max_fails && ms != u->fail_timeout_ms)) &&
		   !lb_stmt_search(s, 2, "down") && !upstream_is_only_backup(s)) {
		lb_remark_routing(s,
				  "`max_fails` and `fail_timeout` hold for all servers together, "
				  "so they are those of %s",
				  lb_stmt_word(u->first, 1));
	}
}

/* Whether nginx is known to have one worker process. A file for `include` does not tell. */
static bool upstream_has_one_worker(const struct lb_stmt *s)
{
	while (s->parent)
		s = s->parent;
	if (lb_stmt_find(s, "worker_processes"))
		return lb_stmt_find(s, "worker_processes 1");
	return lb_stmt_find(s, "events");
}

static void upstream_add_server(struct upstream *u, const struct lb_stmt *s)
{
	const char *address = lb_stmt_word(s, 1), *service = lb_nginx_parameter(s, "service=");
	const char *weight = lb_nginx_parameter(s, "weight="),
		   *limit = lb_nginx_parameter(s, "max_conns=");
	struct lb_node *backend;

	if (service)
		address = lb_job_print(s->job, strchr(service, '.') ? "%s.%s" : "_%s._tcp.%s",
				       service, address);
	if (!upstream_add_address(u, s, address))
		return;
	backend = lb_node_get(u->pool, "backends")->last;
	lb_node_number(backend, "weight", weight ? lb_stmt_number(s, weight) ?: 1 : 1);
	if (limit && lb_stmt_number(s, limit)) {
		lb_node_number(backend, "max_connections", lb_stmt_number(s, limit));
		if (!lb_stmt_find(s->parent, "zone") && !upstream_has_one_worker(s))
			lb_remark_outage(s,
					 "`max_conns` now holds for all workers together; without "
					 "`zone`, each worker of nginx has this limit");
		if (lb_stmt_use(s))
			lb_remark_routing(
				s, "`max_conns` now holds for each rule and route by itself");
	}
	u->backups += lb_stmt_search(s, 2, "backup") != 0;
	if (lb_stmt_search(s, 2, "backup"))
		lb_node_word(backend, "backup", "true");
	if (lb_stmt_search(s, 2, "down"))
		lb_node_word(backend, "drain", "true");
	u->resolves |= lb_stmt_search(s, 2, "resolve") != 0;
	for (size_t i = 2; i < s->words.count; i++)
		if (!lb_word_among(lb_stmt_word(s, i), PARAMETERS))
			lb_remark_differs(s, "`%.60s` has no counterpart and is left out",
					  lb_stmt_word(s, i));
	upstream_read_failures(u, s);
}

/* Whether the method <s> gives each server its share, in no order that a client could rely on. */
static bool upstream_is_by_chance(const struct upstream *u, const struct lb_stmt *s)
{
	if (lb_stmt_is(s, "least_conn|random"))
		return u->is_one_way || (lb_stmt_is(s, "random") && s->words.count == 1);
	return !u->is_udp && lb_stmt_is(s, "hash") && strstr(lb_stmt_word(s, 1), "remote_port");
}

static void upstream_balance(struct upstream *u, const struct lb_stmt *s)
{
	if (!s || (u->count == 1 && !u->has_names))
		return;
	if (upstream_is_by_chance(u, s)) {
		lb_remark_note(s, "servers take turns instead, with the same shares");
	} else if (lb_stmt_is(s, "least_conn")) {
		lb_node_word(u->pool, "balance", "least_connections");
	} else if (lb_stmt_is(s, "random two") && !lb_nginx_parameter(s, "least_time")) {
		lb_node_word(u->pool, "balance", "random_two");
	} else if (lb_stmt_is(s, "hash $remote_addr|hash $binary_remote_addr|hash "
				 "${remote_addr}|ip_hash")) {
		lb_shared_source_hash(u->pool, s);
	} else {
		lb_remark_routing(s, "this method has no counterpart: servers take turns");
	}
}

static void upstream_resolver(struct upstream *u, const struct lb_stmt *s)
{
	const char *valid = lb_nginx_parameter(s, "valid=");

	for (size_t i = 1; s && i < s->words.count; i++)
		if (!strchr(lb_stmt_word(s, i), '='))
			lb_node_text(u->pool, "resolve.server[]", lb_stmt_word(s, i))->from = s;
	if (lb_stmt_search(s, 1, "ipv6=off"))
		lb_node_word(u->pool, "resolve.family", "ipv4");
	else if (lb_stmt_search(s, 1, "ipv4=off"))
		lb_node_word(u->pool, "resolve.family", "ipv6");
	if (valid)
		lb_node_time(u->pool, "resolve.interval_ms", lb_nginx_time(s, valid))->from = s;
	lb_node_word(u->pool, "resolve.required", "false");
}

/*
 * Whether `proxy_next_upstream_timeout` can keep a client from one of its <tries>; 0: it has one
 * for each server. The last try begins when all others have timed out, at the latest.
 */
static bool upstream_runs_out_of_time(const struct upstream *u, const struct lb_stmt *s,
				      uint64_t tries)
{
	const struct lb_stmt *connect = lb_stmt_setting(u->server, "proxy_connect_timeout");
	uint64_t each_ms = connect ? lb_nginx_time(connect, lb_stmt_word(connect, 1)) : LB_MINUTE;
	uint64_t ms = s ? lb_nginx_time(s, lb_stmt_word(s, 1)) : 0;

	if (!u->has_names && (!tries || tries > u->count))
		tries = u->count;
	return ms && (!tries || (tries > 1 && each_ms >= ms / (tries - 1)));
}

static void upstream_retries(struct upstream *u)
{
	const struct lb_stmt *s = lb_stmt_setting(u->server, "proxy_next_upstream_tries");
	const struct lb_stmt *time = lb_stmt_setting(u->server, "proxy_next_upstream_timeout");
	uint64_t tries = s ? lb_stmt_number(s, lb_stmt_word(s, 1)) : 0;

	/* nginx does not send a refused datagram again. */
	if (u->is_udp || !strcmp(lb_nginx_value(u->server, "proxy_next_upstream"), "off"))
		tries = 1;
	if (tries == 1 ||
	    (tries && tries <= RETRIES_MAX && tries < u->count && tries <= u->count - u->backups))
		lb_node_number(u->pool, "retries", tries - 1);
	else
		lb_node_word(u->pool, "retries", "each");
	/* A client with one try gets a backup only while the other servers are ejected. */
	if (tries == 1 && u->backups)
		lb_node_word(u->pool, "redispatch", "false");
	else if (tries && u->backups && tries < u->count - u->backups)
		lb_remark_routing(s, "a client that has used up its tries now gets a backup");
	if (upstream_runs_out_of_time(u, time, tries))
		lb_remark_timing(time, "the attempts of a client have no time limit together");
}

/*
 * nginx never takes the only server of an upstream out of service. A session that has ended does
 * not learn that its datagram was refused.
 */
static void upstream_failures(struct upstream *u)
{
	struct lb_node *passive;

	if (!u->max_fails || !u->fail_timeout_ms || u->is_one_way ||
	    (u->count == 1 && !u->has_names))
		return;
	passive = lb_node_map(u->pool, "passive_health");
	passive->from = u->first ?: passive->from;
	lb_node_number(passive, "failures", u->max_fails);
	lb_shared_limit(passive, "window_ms", NULL, u->fail_timeout_ms, LB_DAY);
	lb_shared_limit(passive, "eject_ms", NULL, u->fail_timeout_ms, LB_DAY);
	lb_node_word(passive, "backoff", "false");
	lb_node_word(passive, "connects_only", "true");
	lb_node_number(passive, "max_ejected_percent", 100);
}

static const struct lb_stmt *upstream_find(const struct lb_stmt *stream, const char *name)
{
	lb_stmt_each (s, stream)
		if (!strcasecmp(lb_stmt_word(s, 1), name) && lb_stmt_is(s, "upstream"))
			return s;
	return NULL;
}

/* The backend for a <target> that names no upstream, or NULL. */
static const char *upstream_address_of(struct lb_job *job, const char *target)
{
	const char *colon = strrchr(target, ':');

	if (!colon)
		return NULL;
	if (lb_word_among(colon + 1, "$server_port|${server_port}"))
		target = lb_job_copy(job, target, (size_t)(colon - target));
	return strchr(target, '$') ? NULL : target;
}

void lb_nginx_upstream(struct lb_node *pool, const struct lb_stmt *server, const struct lb_stmt *s,
		       const char *target)
{
	const struct lb_stmt *block = upstream_find(server->parent, target);
	const char *address = upstream_address_of(s->job, target);
	struct upstream u = {pool, server, .max_fails = 1, .fail_timeout_ms = 10 * LB_SECOND};

	u.is_udp = lb_node_get(s->job->rule, "protocol");
	u.is_one_way = u.is_udp && !lb_nginx_expects_answers(server);
	if (!block && !address) {
		lb_remark_outage(s, "\"%.80s\" is no upstream, and no fixed host with a port",
				 target);
		return;
	}
	if (!block)
		upstream_add_address(&u, s, address);
	lb_stmt_each (line, block) {
		if (lb_stmt_is(line, "server"))
			upstream_add_server(&u, line);
		else if (lb_stmt_is(line, "zone|resolver_timeout"))
			lb_remark_skip(line, NULL);
		else if (!lb_stmt_is(line, METHODS "|resolver"))
			lb_remark_unknown(line);
	}
	if (!u.count)
		return;
	lb_shared_scale_weights(pool);
	if (u.has_names)
		lb_node_word(pool, "resolve.addresses", "all");
	if (u.has_names && !block && address != target && lb_shared_has_range(s->job->rule))
		lb_remark_outage(s, "at a port of a range, a client gets no other address of this "
				    "name when one fails; list the ports one by one to get that");
	/* An address from a variable is looked up for each client. */
	if (u.resolves ||
	    (u.has_names && !block && strchr(lb_nginx_value(server, "proxy_pass"), '$')))
		upstream_resolver(&u, lb_stmt_find(block, "resolver")
					      ?: lb_stmt_setting(server, "resolver"));
	upstream_balance(&u, lb_stmt_find(block, METHODS));
	upstream_retries(&u);
	upstream_failures(&u);
}
