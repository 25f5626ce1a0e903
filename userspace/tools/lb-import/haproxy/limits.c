/* SPDX-License-Identifier: MIT */
/*
 * Translates HAProxy's `maxconn`. A client above the limit of the process, of a frontend or of a
 * bind waits without a time limit: in the listener's backlog, or by repeating its SYN when that is
 * full. So `backlog` and net.core.somaxconn turn no client away. A client that waits for a server
 * has `timeout queue`.
 */
#include "tools/lb-import/haproxy/limits.h"

#include <string.h>

#define QUEUE_MAX 65535

/* A limit; <from> is NULL if there is none. */
struct limit {
	const struct lb_stmt *from;
	uint64_t max;
};

/* With `nbproc`, each process has the limit <word> for itself. */
static struct limit limits_read(const struct lb_stmt *s, const char *word)
{
	const struct lb_stmt *processes = s ? lb_haproxy_global(s, "nbproc") : NULL;
	uint64_t max = s && word[0] ? lb_stmt_number(s, word) : 0;

	if (processes)
		max *= lb_stmt_number(processes, lb_stmt_word(processes, 1)) ?: 1;
	return (struct limit){max ? s : NULL, max};
}

static struct limit limits_lower(struct limit a, struct limit b)
{
	return a.from && (!b.from || a.max <= b.max) ? a : b;
}

static struct limit limits_of_process(const struct lb_stmt *any)
{
	const struct lb_stmt *s = lb_haproxy_global(any, "maxconn");

	return limits_read(s, lb_stmt_word(s, 1));
}

/* The limit that <frontend> has by itself, or through that of the process. */
static struct limit limits_of_frontend(const struct lb_stmt *frontend)
{
	const struct lb_stmt *s = lb_stmt_setting(frontend, "maxconn");

	return limits_lower(limits_of_process(frontend), limits_read(s, lb_stmt_word(s, 1)));
}

/* --- rules ------------------------------------------------------------------------------------ */

/* Each address and port of a `bind` has that line's limit for itself. */
static struct limit limits_of_bind(const struct lb_node *rule, struct limit above)
{
	const struct lb_node *listen = lb_node_get(rule, "listen");
	struct limit found = {0};

	lb_node_each (address, listen) {
		const struct lb_stmt *s = address->from;
		struct limit own = limits_read(s, lb_haproxy_value(s, "maxconn"));
		const char *ports = strrchr(lb_stmt_word(s, 1), ':') ?: "";

		if (!own.from || limits_lower(above, own).from != s)
			continue;
		if (listen->first->from == listen->last->from && !strchr(ports, '-') &&
		    !strchr(lb_stmt_word(s, 1), ','))
			found = own;
		else
			lb_remark_timing(s, "the option `maxconn` is left out: all addresses of a "
					    "rule share one limit");
	}
	return found;
}

/* The rules of a frontend stand together. Returns the first rule of the next frontend, or NULL. */
static struct lb_node *limits_next_frontend(struct lb_node *first)
{
	struct lb_node *rule = first;

	while (rule && rule->from == first->from)
		rule = rule->next;
	return rule;
}

/* Whether the frontends can have more connections together than the process may have. */
static bool limits_process_binds(const struct lb_node *rules, struct limit process)
{
	uint64_t sum = 0;

	for (struct lb_node *rule = rules->first; rule; rule = limits_next_frontend(rule))
		sum += limits_of_frontend(rule->from).max;
	return process.from && sum > process.max;
}

/* The name has that of the <first> rule, so that two imports in one lb.yaml share nothing. */
static void limits_share(struct lb_node *rule, const char *kind, const struct lb_node *first,
			 struct limit limit)
{
	struct lb_node *entry = lb_node_map(rule, "shared_limits[]");

	entry->from = limit.from;
	lb_node_text(
		entry, "name",
		lb_job_print(rule->from->job, "%s-%.100s", kind, lb_node_get(first, "name")->text));
	lb_node_number(entry, "max_connections", limit.max);
}

/* <first> is the first rule of the same frontend. <process> is none unless frontends compete. */
static void limits_write(struct lb_node *rule, struct lb_node *first, struct limit process)
{
	struct limit frontend = limits_of_frontend(rule->from);
	struct limit own = limits_of_bind(rule, frontend);
	bool is_split = first->next != limits_next_frontend(first);

	if (!frontend.from && !own.from)
		return;
	if (process.from)
		limits_share(rule, "global", rule->parent->first, process);
	if (frontend.from != process.from && is_split)
		limits_share(rule, "frontend", first, frontend);
	else if (frontend.from != process.from)
		own = limits_lower(own, frontend);
	if (own.from)
		lb_node_number(rule, "max_connections", own.max)->from = own.from;
	lb_node_number(rule, "rule_queue.max", QUEUE_MAX);
	lb_node_time(rule, "rule_queue.timeout_ms", 0);
}

void lb_haproxy_rule_limits(const struct lb_stmt *root)
{
	const struct lb_node *rules = lb_node_get(root->job->root, "rules");
	struct limit process = limits_of_process(root);
	struct lb_node *first = NULL;

	if (!rules || !limits_process_binds(rules, process))
		process = (struct limit){0};
	lb_node_each (rule, rules) {
		if (!first || first->from != rule->from)
			first = rule;
		lb_job_spend(root->job, rules->count);
		root->job->rule = rule;
		limits_write(rule, first, process);
	}
}

/* --- servers ---------------------------------------------------------------------------------- */

static struct limit limits_of_option(const struct lb_haproxy_server *server, const char *name)
{
	const struct lb_haproxy_option *o = lb_haproxy_server_option(server, name);

	return o ? limits_read(o->s, o->value) : (struct limit){0};
}

/* The limit of <server>; none if HAProxy never has that many connections for it. */
static struct limit limits_of_server(const struct lb_haproxy_server *server)
{
	struct limit most = limits_of_option(server, "maxconn");
	struct limit least = limits_of_option(server, "minconn");
	struct limit process = limits_of_process(server->s);

	if (least.max > most.max)
		most = least;
	if (least.from && least.max < most.max)
		lb_remark_timing(least.from, "the option `minconn` is left out: the server has its "
					     "`maxconn` at any load, so fewer clients wait");
	if (process.from && process.max <= most.max)
		return (struct limit){0};
	return most;
}

/* Only a client that must have a certain server waits in the queue of that server. */
static void limits_own_queues(struct lb_node *pool, const struct lb_array *servers)
{
	const struct lb_node *balance = lb_node_get(pool, "balance");
	bool hashes = balance && !strcmp(balance->text, "source_hash");

	if (hashes)
		lb_node_word(pool, "affinity_waits", "true");
	for (size_t i = 0; i < servers->count && (hashes || lb_node_get(pool, "sticky")); i++) {
		struct limit waiting = limits_of_option(servers->at[i], "maxqueue");

		if (waiting.from && limits_of_server(servers->at[i]).from)
			lb_remark_routing(waiting.from,
					  "the option `maxqueue` is left out: any number of "
					  "clients may wait for their server");
	}
}

/* HAProxy gives up a client that closes while it waits, unless it has data to pass on. */
static void limits_closed_clients(struct lb_node *pool, const struct lb_haproxy_use *use,
				  bool has_queue)
{
	if (lb_haproxy_option(use->backend, "abortonclose"))
		lb_node_word(pool, "queue.drop_closed", "always");
	else if (has_queue)
		lb_node_word(pool, "queue.drop_closed", "without_data");
}

void lb_haproxy_server_limits(struct lb_node *pool, const struct lb_haproxy_use *use,
			      const struct lb_array *servers)
{
	bool agree = lb_haproxy_servers_agree(servers, "maxconn") &&
		     lb_haproxy_servers_agree(servers, "minconn");
	const struct lb_stmt *limited = NULL, *s;
	uint64_t ms;

	for (size_t i = 0; i < servers->count; i++) {
		const struct lb_haproxy_server *server = servers->at[i];
		struct limit limit = limits_of_server(server);

		if (!limit.from)
			continue;
		limited = limit.from;
		lb_node_number(agree ? pool : server->node,
			       agree ? "backend_connection_limit" : "max_connections", limit.max)
			->from = limited;
	}
	limits_closed_clients(pool, use, limited);
	if (!limited)
		return;
	if (use->is_repeated)
		lb_remark_timing(limited, "`maxconn` now holds for each rule and route by itself");
	s = lb_haproxy_timeout(use->backend, "queue", &ms)
		    ?: lb_haproxy_timeout(use->backend, "connect", &ms);
	lb_node_number(pool, "queue.max", QUEUE_MAX);
	lb_shared_limit(pool, "queue.timeout_ms", s, ms, 365 * LB_DAY);
	limits_own_queues(pool, servers);
}
