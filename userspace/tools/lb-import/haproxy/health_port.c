/* SPDX-License-Identifier: MIT */
/*
 * See health_port.h. For each path that the frontend names, this file follows a request through
 * HAProxy's steps: `monitor-uri`, `http-request`, `stats`, and then the same in the backend. It
 * must never serve metrics to a client that the original would have refused.
 */
#include "tools/lb-import/haproxy/health_port.h"

#include <string.h>

#include "tools/lb-import/haproxy/haproxy.h"
#include "tools/lb-import/haproxy/health_condition.h"
#include "tools/lb-import/health_port.h"

#define EXPORTER "http-request use-service prometheus-exporter"
#define STATS    "stats"
#define PROBED   "monitor-uri|monitor-net|http-request return"
#define REFUSES  "http-request deny|http-request auth|http-request allow|http-request reject"
#define GUARDS                                                                                    \
	"tcp-request connection reject|tcp-request connection accept|tcp-request session reject|" \
	"tcp-request session accept|tcp-request content reject|tcp-request content accept|block"

#define CARRIED                                                                                  \
	PROBED "|" EXPORTER "|" STATS "|" REFUSES "|mode|bind|acl|monitor fail|default_backend|" \
	       "use_backend|enabled"
#define HARMLESS                                                                                \
	"log*|no|description|id|guid|bind-process|timeout|clitimeout|srvtimeout|contimeout|"    \
	"maxconn|backlog|option|balance|"                                                       \
	"retries|default-server|hash-type|fullconn|capture|compression|http-reuse|unique-id-*|" \
	"http-request set-log-level|http-request capture|tcp-request inspect-delay"

#define MONITOR_BODY "<html><body><h1>200 OK</h1>\nService ready.\n</body></html>\n"

/* What the requests for some paths get. */
struct request {
	struct lb_job *job;
	const char *paths;
	struct lb_array *patterns; /* gets the patterns on the way; may be NULL */
	bool ended;

	struct lb_health_condition passes, fails;
	const struct lb_stmt *pass, *fail; /* the first statements that answer so; or NULL */
	struct lb_health_answer answer;    /* of <pass> */
	uint64_t fail_status;
	const struct lb_stmt *guard; /* a statement that admits only some clients; or NULL */
	const struct lb_stmt
		*unclear; /* an answer that lb.yaml cannot give in its cases; or NULL */
};

static const struct lb_stmt *health_backend_of(const struct lb_stmt *s)
{
	return s ? lb_stmt_named(s->parent->parent, "backend|listen",
				 lb_stmt_fixed(s, lb_stmt_word(s, 1)))
		 : NULL;
}

/* The frontend and its backends. A backend that does not exist is NULL. */
static struct lb_array health_proxies(const struct lb_stmt *frontend)
{
	const struct lb_stmt *fallback = lb_stmt_setting(frontend, "default_backend");
	struct lb_array proxies = {0};

	lb_job_push(frontend->job, &proxies, frontend);
	lb_stmt_each (s, frontend)
		if (lb_stmt_is(s, "use_backend"))
			lb_job_push(frontend->job, &proxies, health_backend_of(s));
	if (fallback)
		lb_job_push(frontend->job, &proxies, health_backend_of(fallback));
	return proxies;
}

/* A statement of <list> that holds in one of <proxies>, or NULL. */
static const struct lb_stmt *health_find(const struct lb_array *proxies, const char *list)
{
	const struct lb_stmt *found = NULL;

	for (size_t i = 0; i < proxies->count; i++)
		found = found ?: lb_stmt_setting(proxies->at[i], list);
	return found;
}

static bool health_is_plain(const struct lb_stmt *frontend)
{
	return lb_stmt_is(lb_stmt_setting(frontend, "mode"), "mode health");
}

bool lb_haproxy_is_health_port(const struct lb_stmt *s)
{
	struct lb_array proxies;

	if (!lb_stmt_is(s, "frontend|listen") || lb_haproxy_is_disabled(s))
		return false;
	proxies = health_proxies(s);
	for (size_t i = 0; i < proxies.count; i++)
		if (!proxies.at[i])
			return false;
	return health_is_plain(s) ||
	       (!health_find(&proxies, "server|server-template|dispatch|option transparent") &&
		health_find(&proxies, PROBED "|" EXPORTER "|" STATS));
}

/* --- following a request ---------------------------------------------------------------------- */

static bool health_matches(const struct request *r, const char *pattern)
{
	if (r->patterns)
		lb_job_push(r->job, r->patterns, pattern);
	return lb_health_covers(pattern, r->paths);
}

/* The pattern for the requests that are <uri>, or with <prefix> begin with it. */
static const char *health_pattern_of(struct lb_job *job, const char *uri, bool prefix)
{
	return lb_job_print(job, "%.*s%s", (int)strcspn(uri, "?"), uri,
			    prefix && !strchr(uri, '?') ? "*" : "");
}

/* <s> gives <answer> if <when> holds and no earlier statement has answered. */
static void health_answer(struct request *r, const struct lb_stmt *s,
			  struct lb_health_condition when, struct lb_health_answer answer)
{
	if (r->ended || lb_health_is_false(when))
		return;
	r->ended = lb_health_is_true(when);
	if (when.unknown && !lb_stmt_is(s, PROBED "|monitor")) {
		r->guard = r->guard ?: s;
		if (lb_stmt_is(s, REFUSES))
			return;
		when = lb_health_constant(r->job, true);
		r->ended = true;
	}
	if (when.unknown) {
		r->unclear = r->unclear ?: s;
	} else if (answer.status < 400) {
		if (r->pass && answer.status != r->answer.status)
			r->unclear = s;
		r->answer = r->pass ? r->answer : answer;
		r->pass = r->pass ?: s;
		r->passes = lb_health_or(r->job, r->passes, when);
	} else {
		if (r->fail && answer.status != r->fail_status)
			r->unclear = s;
		r->fail_status = r->fail ? r->fail_status : answer.status;
		r->answer = r->pass || !r->ended ? r->answer : answer;
		r->fail = r->fail ?: s;
		when = lb_health_and(r->job, when, lb_health_not(r->job, r->passes));
		r->fails = lb_health_or(r->job, r->fails, when);
	}
}

static void health_follow_monitor(struct request *r, const struct lb_stmt *frontend)
{
	const struct lb_stmt *uri = lb_stmt_setting(frontend, "monitor-uri");
	const struct lb_stmt *net = lb_stmt_setting(frontend, "monitor-net");
	const struct lb_health_answer good = {200, MONITOR_BODY, "text/html"};

	if (uri && health_matches(r, health_pattern_of(r->job, lb_stmt_word(uri, 1), false))) {
		lb_stmt_each (s, frontend)
			if (lb_stmt_is(s, "monitor fail"))
				health_answer(r, s, lb_health_condition_of(s, r->paths, NULL),
					      (struct lb_health_answer){503});
		health_answer(r, uri, lb_health_constant(r->job, true), good);
	}
	if (net)
		health_answer(r, net, lb_health_constant(r->job, true), good);
}

/* The answer of `http-request return` or `deny`. */
static struct lb_health_answer health_read_reply(const struct lb_stmt *s)
{
	struct lb_health_answer answer = {lb_stmt_is(s, "http-request return") ? 200 : 403};
	const size_t end = lb_stmt_search(s, 2, "if|unless") ?: s->words.count;

	for (size_t i = 2; i < end; i += 2) {
		const char *name = lb_stmt_word(s, i), *value = lb_stmt_word(s, i + 1);

		if (lb_word_among(name, "status|deny_status"))
			answer.status = lb_stmt_number(s, value);
		else if (!strcmp(name, "content-type"))
			answer.type = value;
		else if (!strcmp(name, "string") ||
			 (!strcmp(name, "lf-string") && !strchr(value, '%')))
			answer.body = value;
		else
			lb_remark_differs(s, "the answer's `%.60s` is left out", name);
		i += !strcmp(name, "hdr");
	}
	return answer;
}

static void health_follow_rule(struct request *r, const struct lb_stmt *s)
{
	struct lb_health_condition when = lb_health_condition_of(s, r->paths, r->patterns);

	if (lb_stmt_is(s, EXPORTER))
		health_answer(r, s, when, (struct lb_health_answer){200});
	else if (lb_stmt_is(s, "http-request return|http-request deny"))
		health_answer(r, s, when, health_read_reply(s));
	else if (!r->ended && !lb_health_is_false(when))
		r->guard = r->guard ?: s;
}

static void health_follow_proxy(struct request *r, const struct lb_stmt *proxy)
{
	const struct lb_stmt *stats = lb_stmt_setting(proxy, STATS);
	const struct lb_stmt *login = lb_stmt_setting(proxy, "stats auth");
	const char *uri = lb_stmt_word(lb_stmt_setting(proxy, "stats uri"), 2);
	const struct lb_stmt *const holders[] = {proxy->inherits, proxy};

	for (size_t i = 0; i < 2; i++)
		lb_stmt_each (s, holders[i])
			if (lb_stmt_is(s, "http-request return|" EXPORTER "|" REFUSES))
				health_follow_rule(r, s);
	if (!stats ||
	    !health_matches(r, health_pattern_of(r->job, uri[0] ? uri : "/haproxy?stats", true)))
		return;
	/* Only operators have the password, and the page has lost its figures in any case. */
	if (login && !r->ended)
		lb_remark_note(login, "the page now answers 401 to the right password too; a "
				      "monitor that logs in needs another path");
	health_answer(r, stats, lb_health_constant(r->job, true),
		      (struct lb_health_answer){login ? 401 : 200, LB_HEALTH_PAGE_BODY});
}

static struct request health_follow(const struct lb_stmt *frontend, const char *paths,
				    struct lb_array *patterns)
{
	const struct lb_stmt *next = lb_stmt_setting(frontend, "default_backend"), *chosen = NULL;
	struct request r = {frontend->job, paths, patterns};

	if (lb_haproxy_is_http(frontend)) {
		health_follow_monitor(&r, frontend);
		health_follow_proxy(&r, frontend);
	}
	lb_stmt_each (s, frontend) {
		struct lb_health_condition when;

		if (!lb_stmt_is(s, "use_backend"))
			continue;
		when = lb_health_condition_of(s, paths, patterns);
		if (chosen || r.ended || lb_health_is_false(when))
			continue;
		chosen = s;
		r.guard = lb_health_is_true(when) ? r.guard : s;
	}
	next = health_backend_of(chosen ?: next);
	if (next)
		health_follow_proxy(&r, next);
	health_answer(&r, frontend, lb_health_constant(r.job, true),
		      (struct lb_health_answer){503});
	return r;
}

/* --- writing ---------------------------------------------------------------------------------- */

/* How many servers of the backend <name> are in <pool>, a rule or a route. */
static size_t health_count_in(const struct lb_node *pool, const char *name)
{
	const struct lb_node *backends = lb_node_get(pool, "backends");
	const struct lb_stmt *proxy =
		backends && backends->first ? backends->first->from->parent : NULL;

	return proxy && !strcmp(lb_stmt_fixed(proxy, lb_stmt_word(proxy, 1)), name)
		       ? backends->count
		       : 0;
}

/* The name of a rule or route that has the servers of the backend <name>, or NULL. */
static const char *health_title_of(struct lb_job *job, const char *name)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");
	const char *title = NULL;
	size_t most = 0;

	lb_node_each (rule, rules) {
		const struct lb_node *routes = lb_node_get(rule, "routes");
		const char *own = lb_node_get(rule, "name")->text;

		lb_job_spend(job, 16 + (routes ? 16 * routes->count : 0));
		if (health_count_in(rule, name) > most) {
			most = health_count_in(rule, name);
			title = own;
		}
		lb_node_each (route, routes)
			if (health_count_in(route, name) > most && lb_node_get(route, "name")) {
				most = health_count_in(route, name);
				title = lb_job_print(job, "%s/%s", own,
						     lb_node_get(route, "name")->text);
			}
	}
	return title;
}

/* The probe fails if all terms of <clause> hold. */
static void health_write_need(struct lb_node *path, const struct lb_stmt *s,
			      const struct lb_array *clause)
{
	struct lb_node *need = lb_node_map(path, "needs[]"), *needs = need->parent;

	need->from = s;
	for (size_t i = 0; i < clause->count; i++) {
		const struct lb_health_term *term = clause->at[i];
		const char *title = health_title_of(s->job, term->backend);

		if (title && !term->negated && (clause->count == 1 || term->servers == 1)) {
			lb_node_text(need, "rules[]", title);
			if (term->servers > 1)
				lb_node_number(need, "backends", term->servers);
			continue;
		}
		if (title)
			lb_remark_differs(s, "a condition is left out: a probe can only need a "
					     "least number of servers");
		else
			lb_remark_differs(s,
					  "a condition is left out: no rule has the backend %.60s",
					  term->backend);
		lb_node_move(needs->count > 1 ? need : needs, NULL);
		return;
	}
}

static void health_write_metrics(struct lb_node *port, const struct request *r)
{
	struct lb_health_answer answer = {r->guard ? 403 : 200,
					  r->guard ? LB_HEALTH_PAGE_BODY : ""};
	struct lb_node *path = lb_health_port_path(port, r->pass, r->paths, &answer);

	if (r->guard) {
		lb_health_port_replace_page(r->pass);
		return;
	}
	lb_node_word(path, "metrics", "true");
	lb_remark_note(r->pass, "the metrics stay at this address, but have other names");
}

static void health_write_path(struct lb_node *port, struct request *r)
{
	const struct lb_stmt *from = r->pass ?: r->fail ?: port->from;
	struct lb_node *path;

	if (r->unclear || r->fails.unknown)
		lb_remark_differs(r->unclear ?: from,
				  "this condition is left out: an answer can depend only on the "
				  "path and on `nbsrv`, and has one status for failures");
	if (lb_stmt_is(from, EXPORTER)) {
		r->guard = r->guard ?: r->fail;
		health_write_metrics(port, r);
		return;
	}
	if (r->guard && lb_stmt_is(from, "http-request return"))
		lb_remark_security(r->guard, "every client now gets the answer of line %u",
				   from->line);
	path = lb_health_port_path(port, from, r->paths, &r->answer);
	if (!r->pass || !r->fail)
		return;
	for (size_t i = 0; i < r->fails.clauses.count; i++)
		health_write_need(path, r->fail, r->fails.clauses.at[i]);
	if (r->fail_status != 503 && lb_node_get(path, "needs"))
		lb_node_number(path, "fail_status", r->fail_status);
}

static void health_write_paths(struct lb_node *port, const struct lb_stmt *guard)
{
	const struct lb_stmt *frontend = port->from;
	struct lb_array patterns = {0};

	/* Each round finds the patterns of the backends that the known paths lead to. */
	lb_job_push(frontend->job, &patterns, "*");
	for (int round = 0; round < 2; round++) {
		for (size_t i = patterns.count; i-- > 0;)
			health_follow(frontend, patterns.at[i], &patterns);
		lb_health_port_sort(frontend->job, &patterns);
	}
	/* Every path begins with a slash. */
	if (patterns.count > 1 && !strcmp(patterns.at[patterns.count - 2], "/*"))
		patterns.count--;
	for (size_t i = 0; i < patterns.count; i++) {
		struct request r = health_follow(frontend, patterns.at[i], NULL);

		if (lb_stmt_is(r.pass, EXPORTER))
			r.guard = r.guard ?: guard;
		health_write_path(port, &r);
	}
}

/* A port for operators alone may go: its page is elsewhere now. */
static void health_listen(struct lb_node *port, bool probed)
{
	struct lb_array binds = lb_haproxy_binds(port->from);

	for (size_t i = 0; i < binds.count; i++) {
		const struct lb_haproxy_bind *bind = binds.at[i];
		size_t option = lb_stmt_search(bind->s, 2, "ssl|accept-proxy");

		if (!option)
			lb_haproxy_bind_listen(port, bind);
		else if (probed)
			lb_remark_outage(bind->s,
					 "this address is left out: a health port has no `%s`",
					 lb_stmt_word(bind->s, option));
		else
			lb_remark_note(bind->s, "this address of a page for operators is left out");
	}
}

static void health_account_for(const struct lb_stmt *proxy, bool probed)
{
	lb_stmt_each (s, proxy) {
		if (lb_stmt_is(s, GUARDS) && probed)
			lb_remark_security(s, "a health port answers every client");
		else if (lb_stmt_is(s, "monitor-net") && strcmp(lb_stmt_word(s, 1), "0.0.0.0/0"))
			lb_remark_security(s, "clients outside this network now pass too");
		else if (lb_stmt_is(s, GUARDS "|" HARMLESS) ||
			 (!probed && lb_stmt_is(s, "errorfile*|http-error")))
			lb_remark_skip(s, NULL);
		else if (!lb_stmt_is(s, CARRIED))
			lb_remark_unknown(s);
	}
}

void lb_haproxy_health_port(const struct lb_stmt *frontend)
{
	const struct lb_array proxies = health_proxies(frontend);
	const struct lb_stmt *page = health_find(&proxies, STATS);
	const bool probed = health_is_plain(frontend) || health_find(&proxies, PROBED);
	struct lb_node *port = lb_health_port_new(frontend);
	bool http = false;

	health_listen(port, probed);
	for (size_t i = 0; i < proxies.count; i++) {
		http |= lb_haproxy_is_http(proxies.at[i]);
		health_account_for(proxies.at[i], probed);
	}
	if (health_is_plain(frontend))
		lb_node_text(port, "greeting",
			     lb_haproxy_option(frontend, "httpchk") ? "HTTP/1.0 200 OK\r\n\r\n"
								    : "OK\n");
	else if (!http)
		lb_node_text(port, "greeting", "");
	else
		health_write_paths(port, health_find(&proxies, GUARDS));
	if (page)
		lb_health_port_replace_page(page);
	lb_health_port_add(port);
}
