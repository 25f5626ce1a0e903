/* SPDX-License-Identifier: MIT */
/*
 * Follows the clients of a rule through HAProxy: `tcp-request` and `use_backend` of the frontend,
 * then `tcp-request` and `use-server` of the backend. Where a server is the unix socket of another
 * frontend, the clients go on there. The result is one choice, which becomes the rule's routes.
 */
#include "tools/lb-import/haproxy/routing.h"

#include <string.h>

#include "tools/lb-import/haproxy/tls.h"
#include "tools/lb-import/routes.h"

#define LINKS_MAX 4 /* frontends behind the first one */

/* A backend or a server, and another one that gets its clients while it is down. */
struct target {
	const struct lb_stmt *first, *spare;
	const struct lb_haproxy_arrival *arrival;
};

struct routing {
	struct lb_haproxy_guard guard;
	const char *port;
	struct lb_array *used;
	struct lb_array targets, pairs, arrivals; /* so that equal ones are the same */
	struct lb_array watched;                  /* by `tcp-request` rules */
	const struct lb_stmt *delay;              /* the `inspect-delay` that the routes need */
};

/* The clients that have come to one point of their way. */
struct step {
	struct routing *r;
	const struct lb_haproxy_arrival *arrival;
	unsigned int links;
	bool has_all;                /* clients of the rule */
	const struct lb_stmt *delay; /* with which HAProxy has waited for their data */
	const struct lb_stmt *spare; /* of their backend */
	const struct lb_stmt *from;  /* the rule that has selected it */
};

static const struct lb_choice *routing_frontend(struct step step);

static bool routing_has(const struct lb_array *array, size_t count, const struct lb_stmt *s)
{
	lb_job_spend(s->job, count);
	for (size_t i = 0; i < count; i++)
		if (array->at[i] == s)
			return true;
	return false;
}

/* Returns the entry of <all> that has the same bytes as <item>, which is added if there is none. */
static const void *routing_unique(struct lb_job *job, struct lb_array *all, const void *item,
				  size_t size)
{
	lb_job_spend(job, all->count);
	for (size_t i = 0; i < all->count; i++)
		if (!memcmp(all->at[i], item, size))
			return all->at[i];
	lb_job_push(job, all, memcpy(lb_job_alloc(job, size), item, size));
	return all->at[all->count - 1];
}

static const struct lb_choice *routing_to(const struct step *step, const struct lb_stmt *from,
					  const struct lb_stmt *first, const struct lb_stmt *spare)
{
	struct target t = {first, spare, step->arrival};

	return lb_choice_always(
		from, first ? routing_unique(from->job, &step->r->targets, &t, sizeof(t)) : NULL);
}

static const struct lb_choice *routing_without_spare(void *step, const struct lb_choice *c)
{
	return routing_to(step, c->from, c->value, NULL);
}

/* Compares the usual targets with those that clients get while one backend or server is down. */
struct failure {
	const struct step *step;
	const struct lb_stmt *down;
	const struct lb_choice *instead, *usual;
};

struct pair {
	const struct target *usual;
	const struct lb_stmt *instead;
};

static const struct lb_choice *routing_pair(void *context, const struct lb_choice *c)
{
	const struct failure *f = context;
	struct pair p = {f->usual->value, c->value};

	return lb_choice_always(f->usual->from,
				routing_unique(c->from->job, &f->step->r->pairs, &p, sizeof(p)));
}

static const struct lb_choice *routing_pairs(void *context, const struct lb_choice *c)
{
	struct failure *f = context;

	f->usual = c;
	return lb_choice_then(f->instead, routing_pair, f);
}

static const struct lb_choice *routing_add_spare(void *context, const struct lb_choice *c)
{
	const struct failure *f = context;
	const struct pair *p = c->value;
	const struct target *t = p->usual;

	if (t && t->first == f->down)
		return routing_to(f->step, c->from, t->first,
				  p->instead == f->down ? NULL : p->instead);
	if (p->instead != (t ? t->first : NULL))
		lb_remark_routing(c->from, "these clients now go the same way while %.60s is down",
				  lb_stmt_word(f->down, 1));
	return lb_choice_always(c->from, t);
}

static const struct lb_choice *routing_to_spare(void *context, const struct lb_choice *c)
{
	const struct failure *f = context;

	return routing_to(f->step, f->usual->from, f->down, c->value == f->down ? NULL : c->value);
}

/* The failure of a server changes only the way of its own clients. */
static const struct lb_choice *routing_replace_server(void *context, const struct lb_choice *c)
{
	const struct target *t = c->value;
	struct failure *f = context;

	f->usual = c;
	return t->first == f->down ? lb_choice_then(f->instead, routing_to_spare, f)
				   : lb_choice_always(c->from, t);
}

/* The targets that <read> finds in <proxy>, each with the spare that its failure would select. */
static const struct lb_choice *routing_targets(
	struct step *step, const struct lb_stmt *proxy,
	const struct lb_choice *(*read)(const struct lb_stmt *, const struct lb_haproxy_arrival *))
{
	struct lb_haproxy_arrival arrival = *step->arrival;
	const struct lb_choice *targets;
	struct lb_array watched = {0};

	arrival.watched = &watched;
	targets = lb_choice_then(lb_choice_simplify(read(proxy, &arrival)), routing_without_spare,
				 step);
	arrival.watched = NULL;
	for (size_t i = 0; i < watched.count; i++) {
		struct failure f = {step, watched.at[i]};

		if (routing_has(&watched, i, f.down))
			continue;
		arrival.down = f.down;
		f.instead = read(proxy, &arrival);
		if (!f.down->is_block) {
			targets = lb_choice_then(targets, routing_replace_server, &f);
			continue;
		}
		f.instead = lb_choice_simplify(f.instead);
		step->r->pairs.count = 0;
		targets = lb_choice_simplify(lb_choice_then(targets, routing_pairs, &f));
		targets = lb_choice_simplify(lb_choice_then(targets, routing_add_spare, &f));
	}
	targets = lb_choice_simplify(targets);
	lb_choice_each (c, targets) {
		const struct target *t = c->value;

		if (t && t->spare && routing_has(&watched, watched.count, t->spare))
			lb_remark_routing(
				c->from,
				"while both %.60s and %.60s are down, these clients get no "
				"third choice",
				lb_stmt_word(t->first, 1), lb_stmt_word(t->spare, 1));
	}
	return targets;
}

/* HAProxy decides with the data that it has. Only a `tcp-request content` rule makes it wait. */
static void routing_await(const struct step *step, const struct lb_choice *choice)
{
	const struct lb_choice *reader = lb_choice_reads_data(choice);

	if (reader && !step->delay)
		lb_remark_routing(
			reader->from,
			"the rule now waits for the client's data. HAProxy does so only with "
			"`tcp-request inspect-delay` and a `tcp-request content` rule that "
			"needs the data");
	else if (reader && !step->r->delay)
		step->r->delay = step->delay;
}

/* The condition under which <proxy> admits the clients of <step>. */
static const struct lb_choice *routing_admit(struct step *step, const struct lb_stmt *proxy)
{
	struct lb_haproxy_arrival arrival = *step->arrival;
	const struct lb_choice *admits;

	arrival.watched = &step->r->watched;
	step->delay = step->delay ?: lb_haproxy_inspect_delay(proxy);
	admits = lb_haproxy_access(step->has_all ? &step->r->guard : NULL, proxy, &arrival);
	routing_await(step, admits);
	return admits;
}

static void routing_account_for(struct routing *r, const struct lb_stmt *proxy)
{
	const struct lb_stmt *mode = lb_stmt_setting(proxy, "mode");

	if (lb_haproxy_is_http(proxy))
		lb_remark_routing(mode->parent == proxy ? mode : proxy,
				  "`mode http` becomes TCP: connections are balanced, not "
				  "requests, and nothing is read or changed");
	lb_job_push(proxy->job, r->used, proxy);
}

/* The limits between a frontend and the one behind its <bind> have no place in a route. */
static void routing_name_limits(const struct lb_array *servers, const struct lb_stmt *bind)
{
	const struct lb_stmt *s =
		lb_stmt_search(bind, 2, "maxconn") ? bind : lb_stmt_find(bind->parent, "maxconn");

	if (s)
		lb_remark_timing(s, "`maxconn` is left out: its frontend is now a route");
	for (size_t i = 0; i < servers->count; i++) {
		const struct lb_haproxy_server *server = servers->at[i];
		const struct lb_haproxy_option *o = lb_haproxy_server_option(server, "maxconn");

		if (o && o->s == server->s)
			lb_remark_timing(o->s, "`maxconn` is left out: this server is now a route");
	}
}

/* Lets the clients of <t> arrive at <bind>, the socket that its servers connect to. */
static const struct lb_choice *routing_follow(struct step step, const struct target *t,
					      const struct lb_stmt *bind)
{
	struct lb_haproxy_arrival inner;
	struct lb_array servers = lb_haproxy_servers(lb_haproxy_group_backend(t->first));
	bool ends_tls = lb_haproxy_ends_tls(step.arrival);

	if (step.links++ == LINKS_MAX || t->spare || ends_tls) {
		lb_remark_outage(bind, "the clients of this unix socket are refused: %s",
				 t->spare   ? "its frontend cannot be a backup or have one"
				 : ends_tls ? "the frontend before it has ended TLS"
					    : "too many frontends stand before it");
		return lb_choice_always(bind, NULL);
	}
	if (lb_haproxy_is_disabled(bind->parent) ||
	    !lb_haproxy_is_up(t->first, &servers, step.arrival))
		return lb_choice_always(bind, NULL);
	memcpy(&inner, step.arrival, sizeof(inner));
	inner.link = lb_haproxy_group_backend(t->first);
	inner.outer = inner.frontend;
	inner.frontend = bind->parent;
	inner.bind = bind;
	step.arrival = routing_unique(bind->job, &step.r->arrivals, &inner, sizeof(inner));
	step.has_all = false;
	routing_account_for(step.r, inner.link);
	routing_account_for(step.r, inner.frontend);
	lb_haproxy_bind_account_for(bind);
	lb_remark_note(bind, "this unix socket is gone: the rule before it does the work of its "
			     "frontend");
	routing_name_limits(&servers, bind);
	return routing_frontend(step);
}

static const struct lb_choice *routing_servers(void *context, const struct lb_choice *c)
{
	const struct step *step = context;
	const struct target *t = c->value;
	const struct lb_stmt *bind = lb_haproxy_group_bind(t->first);
	const struct lb_stmt *from = t->first->is_block ? step->from : c->from;
	const struct lb_stmt *spare = t->spare ?: step->spare;

	if (t->spare && step->spare)
		lb_remark_routing(c->from, "these clients no longer get the servers of %.60s",
				  lb_stmt_word(step->spare, 1));
	if (!bind && spare)
		bind = lb_haproxy_group_bind(spare);
	if (bind)
		return routing_follow(*step, &(struct target){t->first, spare}, bind);
	return routing_to(step, from, t->first, spare);
}

static const struct lb_choice *routing_backend(void *context, const struct lb_choice *c)
{
	struct step step = *(struct step *)context;
	const struct target *t = c->value;
	const struct lb_choice *refused = lb_choice_always(c->from, NULL), *servers;
	const struct lb_choice *admits = lb_choice_truth(c->from, true);

	if (!t || lb_haproxy_is_disabled(t->first))
		return refused;
	if (!lb_stmt_find(t->first, "server|server-template")) {
		routing_account_for(step.r, t->first);
		return refused;
	}
	if (t->first != step.arrival->frontend)
		admits = routing_admit(&step, t->first);
	servers = routing_targets(&step, t->first, lb_haproxy_use_server);
	routing_await(&step, servers);
	step.spare = t->spare;
	step.from = c->from;
	return lb_choice_if(admits, lb_choice_then(servers, routing_servers, &step), refused);
}

static const struct lb_choice *routing_frontend(struct step step)
{
	const struct lb_stmt *frontend = step.arrival->frontend;
	const struct lb_choice *admits = routing_admit(&step, frontend);
	const struct lb_choice *backends = routing_targets(&step, frontend, lb_haproxy_use_backend);

	routing_await(&step, backends);
	step.has_all &= !backends->next;
	return lb_choice_if(admits, lb_choice_then(backends, routing_backend, &step),
			    lb_choice_always(frontend, NULL));
}

static const char *routing_name(const void *value)
{
	const struct lb_stmt *first = ((const struct target *)value)->first;

	return lb_stmt_fixed(first, lb_stmt_word(first, 1));
}

/* The time after which a frontend and its backend end a silent connection; 0: never. */
static uint64_t routing_idle_ms(const struct lb_stmt *frontend, const struct lb_stmt *backend)
{
	uint64_t client, server;

	if (lb_haproxy_timeout(backend, "tunnel", &server))
		return server;
	lb_haproxy_timeout(frontend, "client", &client);
	lb_haproxy_timeout(backend, "server", &server);
	return client && (!server || client < server) ? client : server;
}

/* What a frontend behind a unix socket adds to the route. */
static void routing_fill_inner(struct lb_node *pool, const struct lb_haproxy_arrival *a,
			       const struct lb_stmt *backend)
{
	uint64_t outer = routing_idle_ms(a->outer, a->link);
	uint64_t inner = routing_idle_ms(a->frontend, backend);

	if (lb_haproxy_ends_tls(a))
		lb_haproxy_bind_tls(pool, a->bind);
	if (outer && (!inner || outer < inner))
		lb_shared_limit(pool, "timeouts.idle_ms", a->link, outer, 365 * LB_DAY);
}

static void routing_fill(void *context, struct lb_node *pool, const struct lb_choice *c)
{
	struct routing *r = context;
	const struct target *t = c->value;
	const struct lb_stmt *backend = lb_haproxy_group_backend(t->first);
	struct lb_haproxy_use use = {
		.frontend = t->arrival->frontend,
		.backend = lb_haproxy_group(t->first, t->spare, c->from),
		.port = r->port,
		.ends_tls = lb_haproxy_ends_tls(t->arrival),
		.is_sni_route = pool != r->guard.rule,
		.has_spare = t->spare,
		.is_repeated = routing_has(r->used, r->used->count, backend),
	};

	routing_account_for(r, backend);
	if (t->spare)
		routing_account_for(r, lb_haproxy_group_backend(t->spare));
	lb_stmt_each (s, use.backend)
		if (lb_haproxy_group_socket(s))
			lb_remark_outage(
				s, "nothing listens at this unix socket any more. Its frontend "
				   "becomes a route only if all servers lead there, without "
				   "`ssl`, and with the PROXY header that it expects");
	lb_haproxy_backend(pool, &use);
	if (t->arrival->link)
		routing_fill_inner(pool, t->arrival, backend);
}

/* A rule that rejects while a backend is down changes nothing if all clients go there. */
static void routing_check_watched(const struct routing *r, const struct lb_choice *choice)
{
	for (size_t i = 0; i < r->watched.count; i++)
		lb_choice_each (c, choice) {
			const struct target *t = c->value;

			if (t &&
			    (t->spare || lb_haproxy_group_backend(t->first) != r->watched.at[i]))
				lb_remark_security(
					r->watched.at[i],
					"`tcp-request` rules no longer depend on whether "
					"this backend is up");
		}
}

void lb_haproxy_routing(struct lb_node *rule, struct lb_haproxy_arrival arrival, const char *port,
			struct lb_array *used)
{
	const struct lb_stmt *frontend = arrival.frontend;
	struct routing r = {{rule, .access.job = frontend->job}, port, used};
	const struct lb_choice *choice =
		lb_choice_simplify(routing_frontend((struct step){&r, &arrival, .has_all = true}));

	routing_check_watched(&r, choice);
	lb_routes_write(rule, choice,
			&(struct lb_routes_writer){routing_name, routing_fill, &r,
						   lb_haproxy_ends_tls(&arrival)});
	lb_haproxy_access_write(&r.guard);
	if (r.delay && lb_node_get(rule, "routes"))
		lb_shared_limit(rule, "timeouts.inspect_ms", r.delay,
				lb_haproxy_time(r.delay, lb_stmt_word(r.delay, 2)), LB_HOUR);
	if (lb_routes_have(rule, "tls") || lb_routes_have(rule, "backend_tls"))
		lb_node_word(rule, "missing_close_notify", "fin");
}
