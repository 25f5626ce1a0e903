/* SPDX-License-Identifier: MIT */
/*
 * Makes the rules of a frontend of HAProxy. It usually becomes one rule. It becomes one for each
 * kind of `bind`, for each range of ports that conditions tell apart, and for each port where a
 * server adds an offset to it.
 */
#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/haproxy/haproxy.h"
#include "tools/lb-import/sni_routes.h"

#define PORTS_MAX     256 /* rules that a frontend may need for its ports */
#define SERVER_TARGET ' ' /* separates backend and server in the target of an SNI route */

struct frontend {
	const struct lb_stmt *s;
	struct lb_array *used;
	struct lb_node *rule;
	const char *port; /* NULL: the rule has several */
	uint16_t port_number;
	struct lb_array routes;
	bool has_other_backends;        /* than <fallback> */
	const struct lb_stmt *fallback; /* the backend of clients without an SNI route, or NULL */
};

static const struct lb_stmt *frontend_backend_named(const struct lb_stmt *s, const char *name)
{
	const struct lb_stmt *root = s->parent->parent;

	return lb_stmt_named(root, "backend|listen", lb_stmt_fixed(s, name));
}

static const struct lb_stmt *frontend_backend_of(const struct lb_stmt *s)
{
	const char *name = lb_stmt_word(s, 1);
	const struct lb_stmt *backend = frontend_backend_named(s, name);

	if (strchr(name, '%'))
		lb_remark_differs(s, "a backend whose name is computed has no counterpart");
	else if (!backend)
		lb_remark_differs(
			s, "there is no backend \"%.60s\": give lb-import all files together",
			name);
	return backend;
}

static const struct lb_stmt *frontend_default(const struct lb_stmt *frontend)
{
	const struct lb_stmt *s = lb_stmt_setting(frontend, "default_backend");

	if (s)
		return frontend_backend_of(s);
	return lb_stmt_is(frontend, "listen") ? frontend : NULL;
}

static bool frontend_has_servers(const struct lb_stmt *backend)
{
	return lb_stmt_find(backend, "server|server-template") &&
	       !lb_stmt_find(backend, "disabled");
}

/* Adds the SNI routes of `use_backend` or `use-server`. True: <s> takes all other clients. */
static bool frontend_add_routes(struct frontend *f, const struct lb_stmt *s, const char *target)
{
	struct lb_array clauses = lb_haproxy_condition(s, f->port_number);

	for (size_t i = 0; i < clauses.count; i++) {
		const struct lb_haproxy_clause *c = clauses.at[i];

		if (lb_haproxy_clause_is_of_clients(c) && !c->has_clients)
			return true;
		if (c->unknown || c->has_clients || c->clients_file || c->counter || c->not_tls ||
		    (!c->has_names && !c->alpn.count) || lb_node_get(f->rule, "tls")) {
			lb_remark_differs(
				s,
				"`%s %.60s` is left out: routes depend only on the port, and on "
				"the name and ALPN of TLS that passes through",
				lb_stmt_word(s, 0), lb_stmt_word(s, 1));
			continue;
		}
		if (!c->has_names)
			lb_sni_routes_add(&f->routes, s, target, "*", c->alpn);
		for (size_t j = 0; j < c->names.count; j++)
			lb_sni_routes_add(&f->routes, s, target, c->names.at[j], c->alpn);
	}
	return false;
}

static void frontend_find_routes(struct frontend *f)
{
	bool complete = false;

	f->fallback = frontend_default(f->s);
	lb_stmt_each (s, f->s) {
		const struct lb_stmt *backend =
			lb_stmt_is(s, "use_backend") ? frontend_backend_of(s) : NULL;

		if (backend && !complete && frontend_add_routes(f, s, lb_stmt_word(backend, 1))) {
			f->fallback = backend;
			complete = true;
		}
	}
	f->has_other_backends = f->routes.count;
	lb_stmt_each (s, f->fallback)
		if (lb_stmt_is(s, "use-server") &&
		    frontend_add_routes(f, s,
					lb_job_print(s->job, "%s%c%s", lb_stmt_word(f->fallback, 1),
						     SERVER_TARGET, lb_stmt_word(s, 1))))
			lb_remark_unknown(s);
}

static void frontend_use(struct frontend *f, struct lb_node *pool, const struct lb_stmt *backend,
			 const char *server)
{
	struct lb_haproxy_use use = {f->s, backend, server, f->port, pool != f->rule};
	const struct lb_stmt *mode = lb_stmt_setting(backend, "mode");
	struct lb_job *job = f->s->job;

	lb_job_spend(job, f->used->count);
	for (size_t i = 0; i < f->used->count; i++)
		use.is_repeated |= f->used->at[i] == backend;
	lb_job_push(job, f->used, backend);
	if (lb_haproxy_is_http(backend))
		lb_remark_differs(mode->parent == backend ? mode : backend,
				  "`mode http` becomes TCP: connections are balanced, not "
				  "requests, and nothing is read or changed");
	lb_haproxy_backend(pool, &use);
	if (!f->has_other_backends || backend == f->s)
		return;
	lb_stmt_each (s, backend)
		if (lb_stmt_is(s, "tcp-request content reject|tcp-request content silent-drop") ||
		    (lb_stmt_is(s, "use-server") && backend != f->fallback))
			lb_remark_differs(s, "`%s` is left out in the backend of a route",
					  lb_stmt_word(s, 0));
}

static void frontend_write_route(struct frontend *f, const struct lb_sni_route *route)
{
	const char *server = strchr(route->target, SERVER_TARGET);
	const char *name = lb_job_copy(f->s->job, route->target, strcspn(route->target, " "));
	const struct lb_stmt *backend = lb_stmt_named(f->s->parent, "backend|listen", name);
	struct lb_node *pool, *only;

	if (!backend || !frontend_has_servers(backend)) {
		lb_remark_differs(route->from,
				  "this route is left out: its backend has no servers");
		return;
	}
	pool = lb_sni_routes_write(f->rule, route, server ? server + 1 : name);
	frontend_use(f, pool, backend, server ? server + 1 : NULL);
	only = server ? lb_node_get(pool, "backends") : NULL;
	if (only && (lb_node_get(pool, "health_check") || lb_node_get(only->first, "drain")))
		lb_remark_differs(route->from,
				  "while this server is down, its clients get no other one");
}

static void frontend_write_routes(struct frontend *f)
{
	struct lb_sni_route others = {.from = f->fallback};

	for (size_t i = 0; i < f->routes.count; i++)
		frontend_write_route(f, f->routes.at[i]);
	if (!f->fallback)
		return;
	if (!lb_node_get(f->rule, "sni")) {
		frontend_use(f, f->rule, f->fallback, NULL);
		return;
	}
	lb_job_push(f->s->job, &others.names, "*");
	frontend_use(f, lb_sni_routes_write(f->rule, &others, lb_stmt_word(f->fallback, 1)),
		     f->fallback, NULL);
}

/* HAProxy waits `inspect-delay` for the ClientHello, and then takes the default. */
static void frontend_wait_for_hello(struct frontend *f, bool refuses_plain)
{
	const struct lb_stmt *delay =
		lb_stmt_setting(f->s, "tcp-request inspect-delay")
			?: lb_stmt_find(f->fallback, "tcp-request inspect-delay");

	if (!lb_node_get(f->rule, "sni")) {
		if (delay)
			lb_remark_skip(delay, "tcp-request inspect-delay");
		return;
	}
	if (delay)
		lb_shared_limit(f->rule, "timeouts.handshake_ms", delay,
				lb_haproxy_time(delay, lb_stmt_word(delay, 2)), LB_HOUR);
	else
		lb_remark_differs(f->s, "each client now waits for its ClientHello; without "
					"`tcp-request inspect-delay`, HAProxy does not");
	if (f->fallback && !refuses_plain)
		lb_node_word(f->rule, "without_tls", "forward_silent");
}

static void frontend_fill_rule(struct frontend *f, const struct lb_haproxy_bind *bind)
{
	lb_haproxy_bind_options(f->rule, bind);
	f->routes = (struct lb_array){0};
	frontend_find_routes(f);
	lb_sni_routes_fit(&f->routes);
	if (!frontend_has_servers(f->fallback))
		f->fallback = NULL;
	frontend_write_routes(f);
	if (!lb_node_get(f->rule, "sni") && !lb_node_get(f->rule, "backends")) {
		lb_node_move(f->rule, NULL);
		lb_remark_outage(f->s, "%s is left out: no client of it reaches a server",
				 lb_stmt_word(f->s, 1));
		return;
	}
	if (lb_node_get(f->rule, "tls") || lb_node_get(f->rule, "backend_tls"))
		lb_node_word(f->rule, "missing_close_notify", "fin");
	frontend_wait_for_hello(f, lb_haproxy_access(f->rule, f->s,
						     f->has_other_backends ? NULL : f->fallback,
						     f->port_number));
}

/* Where the ports of a frontend are cut into rules. */
struct cuts {
	bool any, everywhere;
	uint8_t before[(UINT16_MAX + 2) / 8 + 1]; /* a bit for each port */
};

/* A condition can change its result only at a number that it names, or behind it. */
static void frontend_cut_at_numbers(struct cuts *cuts, const char *word)
{
	uint64_t n;

	cuts->everywhere |= !strcmp(word, "-f") || lb_word_has_variable(word);
	for (const char *begin = word; *word;) {
		bool ends_range = word > begin && word[-1] == ':';

		if (!lb_word_digits(&word, &n)) {
			word += strspn(word, "0123456789") ?: 1;
			continue;
		}
		for (uint64_t port = n + ends_range; n <= UINT16_MAX && port <= n + (*word != ':');
		     port++)
			cuts->before[port / 8] |= (uint8_t)(1u << port % 8);
	}
}

static void frontend_cut_for(struct cuts *cuts, const struct lb_stmt *proxy)
{
	if (lb_haproxy_backend_shifts_port(proxy))
		cuts->any = cuts->everywhere = true;
	for (; proxy; proxy = proxy->inherits)
		lb_stmt_each (s, proxy)
			for (size_t i = lb_stmt_search(s, 1, "dst_port"); i && i < s->words.count;
			     i++) {
				cuts->any = true;
				frontend_cut_at_numbers(cuts, lb_stmt_word(s, i));
			}
}

static void frontend_find_cuts(struct cuts *cuts, const struct lb_stmt *frontend)
{
	frontend_cut_for(cuts, frontend);
	frontend_cut_for(cuts, frontend_default(frontend));
	lb_stmt_each (s, frontend)
		if (lb_stmt_is(s, "use_backend"))
			frontend_cut_for(cuts, frontend_backend_named(s, lb_stmt_word(s, 1)));
}

/* Adds the parts of <bind> to <split>. False: they are too many. */
static bool frontend_split_bind(struct lb_array *split, const struct lb_haproxy_bind *bind,
				const struct cuts *cuts)
{
	struct lb_job *job = bind->s->job;

	lb_job_spend(job, (size_t)(bind->last_port - bind->first_port));
	for (uint32_t first = bind->first_port, end; first <= bind->last_port; first = end) {
		struct lb_haproxy_bind *part = lb_job_new(job, struct lb_haproxy_bind);

		if (split->count == PORTS_MAX)
			return false;
		end = first + 1;
		while (end <= bind->last_port && !cuts->everywhere &&
		       !(cuts->before[end / 8] & 1u << end % 8))
			end++;
		*part = *bind;
		part->first_port = (uint16_t)first;
		part->last_port = (uint16_t)(end - 1);
		if (first)
			part->address.port = end - first > 1
						     ? lb_job_print(job, "%u-%u", first, end - 1)
						     : lb_job_print(job, "%u", first);
		part->kind = lb_job_print(job, "%s %s", part->address.port, bind->kind);
		lb_job_push(job, split, part);
	}
	return true;
}

static struct lb_array frontend_split_ports(const struct lb_array *binds, const struct cuts *cuts)
{
	struct lb_array split = {0};

	for (size_t i = 0; i < binds->count; i++) {
		const struct lb_haproxy_bind *bind = binds->at[i];
		size_t before = split.count;

		if (frontend_split_bind(&split, bind, cuts))
			continue;
		split.count = before;
		lb_remark_differs(bind->s,
				  "these ports are left out: each needs a rule of its own, and "
				  "there are more than %d",
				  PORTS_MAX);
	}
	return split;
}

void lb_haproxy_frontend(const struct lb_stmt *frontend, struct lb_array *used)
{
	struct lb_array binds = lb_haproxy_binds(frontend);
	struct frontend f = {.s = frontend, .used = used};
	struct cuts cuts = {0};
	bool several = false;
	const char *name = lb_stmt_fixed(frontend, lb_stmt_word(frontend, 1));

	frontend_find_cuts(&cuts, frontend);
	if (cuts.any)
		binds = frontend_split_ports(&binds, &cuts);
	for (size_t i = 1; i < binds.count; i++)
		several |= strcmp(((struct lb_haproxy_bind *)binds.at[i])->kind,
				  ((struct lb_haproxy_bind *)binds.at[0])->kind) != 0;
	for (size_t i = 0; i < binds.count; i++) {
		const struct lb_haproxy_bind *bind = binds.at[i];

		if (!bind)
			continue;
		f.rule = lb_output_rule(frontend, several && bind->first_port
							  ? lb_job_print(frontend->job, "%s-%u",
									 name, bind->first_port)
							  : name);
		f.port = bind->first_port || (cuts.everywhere && bind->address.port[0])
				 ? bind->address.port
				 : NULL;
		f.port_number = cuts.any ? bind->first_port : 0;
		lb_job_spend(frontend->job, 4 * binds.count);
		for (size_t j = i; j < binds.count; j++) {
			const struct lb_haproxy_bind *other = binds.at[j];

			if (other && !strcmp(other->kind, bind->kind)) {
				lb_haproxy_bind_listen(f.rule, other);
				binds.at[j] = NULL;
				if (other->first_port != bind->first_port ||
				    other->last_port != bind->first_port)
					f.port = NULL;
			}
		}
		frontend_fill_rule(&f, bind);
	}
}
