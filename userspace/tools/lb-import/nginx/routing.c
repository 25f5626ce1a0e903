/* SPDX-License-Identifier: MIT */
/*
 * Follows the clients of a rule through nginx: to the `server` of their name, and to the target of
 * its `proxy_pass`. Where that is the unix socket of another `server`, the clients go on there. The
 * result is one choice, which becomes the rule's routes.
 */
#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/nginx/variables.h"
#include "tools/lb-import/routes.h"

#define LINKS_MAX 4   /* servers behind the first one */
#define PORTS_MAX 256 /* rules that a server may need for its ports */
/* A route has these from its rule, and so from the first server. */
#define OF_THE_RULE                                                             \
	"proxy_bind|proxy_half_close|proxy_socket_keepalive|proxy_upload_rate|" \
	"proxy_download_rate"
#define OF_THE_HANDSHAKE "ssl_verify_client|ssl_protocols|ssl_ciphers|ssl_alpn"

struct target {
	const char *name; /* an upstream or an address */
	const struct lb_stmt *server;
	bool ends_tls;
};

struct routing {
	const struct lb_stmt *server;
	struct lb_node *rule;
	struct lb_array texts, targets;
	bool prereads, has_guests;
};

struct step {
	struct routing *r;
	struct lb_nginx_arrival arrival;
	unsigned int links;
	struct lb_array hosts; /* the servers at this address */
};

static const char *routing_port_of(const struct lb_stmt *listen)
{
	const char *word = lb_stmt_word(listen, 1);

	return strrchr(word, ':') ? strrchr(word, ':') + 1 : word;
}

/* Whether each `listen` of <a> is one of <b> too. */
static bool routing_listens_within(const struct lb_stmt *a, const struct lb_stmt *b)
{
	lb_stmt_each (s, a) {
		const struct lb_stmt *other =
			lb_stmt_is(s, "listen") ? lb_stmt_named(b, "listen", lb_stmt_word(s, 1))
						: s;

		if (!other || !lb_stmt_search(s, 2, "ssl") != !lb_stmt_search(other, 2, "ssl") ||
		    (other != s &&
		     (lb_stmt_search(s, 2, "udp") || lb_stmt_search(other, 2, "udp"))))
			return false;
	}
	return lb_stmt_find(a, "listen");
}

/* The servers that have the addresses of <server>, with the default one first. */
static struct lb_array routing_hosts(const struct lb_stmt *server)
{
	struct lb_array hosts = {0};

	lb_stmt_each (other, server->parent) {
		if (other->order != server->order &&
		    (!lb_stmt_is(other, "server") || !routing_listens_within(server, other) ||
		     !routing_listens_within(other, server)))
			continue;
		lb_job_push(server->job, &hosts, other->order == server->order ? server : other);
		lb_stmt_each (s, other)
			if (lb_stmt_is(s, "listen") && lb_stmt_search(s, 2, "default_server") &&
			    ((struct lb_stmt *)hosts.at[0])->order != other->order) {
				void *first = hosts.at[0];

				hosts.at[0] = hosts.at[hosts.count - 1];
				hosts.at[hosts.count - 1] = first;
			}
	}
	if (!hosts.at)
		__builtin_unreachable(); /* <server> itself is one of them */
	return hosts;
}

/* The `listen` in <stream> of the unix socket <address>, or NULL. */
static const struct lb_stmt *routing_socket(const struct lb_stmt *stream, const char *address)
{
	const struct lb_stmt *listen = NULL;

	if (lb_word_after(address, "unix:"))
		lb_stmt_each (server, stream)
			listen = listen ?: lb_stmt_named(server, "listen", address);
	return lb_stmt_search(listen, 2, "udp") ? NULL : listen;
}

/* The same for <target>, which may be an upstream with one server. */
static const struct lb_stmt *routing_link(const struct lb_stmt *stream, const char *target)
{
	const struct lb_stmt *upstream = lb_stmt_named(stream, "upstream", target);
	size_t count = 0;

	lb_stmt_each (s, upstream)
		if (lb_stmt_is(s, "server"))
			target = count++ ? "" : lb_stmt_word(s, 1);
	return routing_socket(stream, target);
}

/* Reports the directives of <list> in which <server> differs from the one that the rule has. */
static void routing_compare(const struct routing *r, const struct lb_stmt *server, const char *list)
{
	struct lb_array names = lb_word_split(server->job, list, "|");

	for (size_t i = 0; i < names.count; i++) {
		const struct lb_stmt *own = lb_stmt_setting(server, names.at[i]);
		const struct lb_stmt *first = lb_stmt_setting(r->server, names.at[i]);

		if (own != first &&
		    (!own || !first || strcmp(lb_stmt_rest(own, 1), lb_stmt_rest(first, 1))))
			lb_remark_differs(own ?: server,
					  "`%s` is now that of the server in line %u, whose route "
					  "this server has become",
					  (char *)names.at[i], r->server->line);
	}
}

static const struct lb_choice *routing_listen(struct step step, const struct lb_stmt *listen);

static const struct lb_choice *routing_follow(struct step step, const struct lb_stmt *listen)
{
	const struct lb_stmt *outer = step.arrival.server;
	const struct lb_stmt *limit = lb_stmt_setting(listen->parent, "limit_conn");
	bool has_header = lb_stmt_search(listen, 2, "proxy_protocol");

	if (step.links++ == LINKS_MAX || step.arrival.ends_tls || step.arrival.is_udp ||
	    lb_nginx_is_on(outer, "proxy_ssl") ||
	    has_header != lb_nginx_is_on(outer, "proxy_protocol")) {
		lb_remark_outage(listen, "the clients of this unix socket are refused: the server "
					 "before it does not simply pass them on");
		return lb_choice_always(listen, NULL);
	}
	lb_remark_note(listen, "this unix socket is gone: the rule before it does the work of its "
			       "server");
	if (limit)
		lb_remark_security(limit,
				   "this limit is left out for the server in line %u, which "
				   "is now a route",
				   listen->parent->line);
	step.arrival.has_address &=
		has_header && lb_stmt_named(lb_stmt_holder(listen->parent, "set_real_ip_from"),
					    "set_real_ip_from", "unix:");
	step.arrival.port = NULL;
	/* The same rules have seen the same address before. */
	if (step.arrival.has_address &&
	    lb_stmt_holder(listen->parent, "allow|deny") == lb_stmt_holder(outer, "allow|deny"))
		return routing_listen(step, listen);
	return lb_choice_if(lb_nginx_admits(listen->parent, step.arrival.has_address),
			    routing_listen(step, listen), lb_choice_always(listen, NULL));
}

static const struct lb_choice *routing_target(void *context, const struct lb_choice *c)
{
	const struct step *step = context;
	struct target t = {c->value, step->arrival.server, step->arrival.ends_tls};
	const struct lb_stmt *listen = routing_link(t.server->parent, t.name);
	struct lb_array *all = &step->r->targets;

	if (listen)
		return routing_follow(*step, listen);
	if (!t.name[0])
		return lb_choice_always(c->from, NULL);
	lb_job_spend(c->from->job, all->count);
	for (size_t i = 0; i < all->count; i++) {
		const struct target *other = all->at[i];

		if (other->name == t.name && other->server == t.server &&
		    other->ends_tls == t.ends_tls)
			return lb_choice_always(c->from, other);
	}
	step->r->has_guests |= t.server != step->r->server;
	lb_job_push(c->from->job, all,
		    memcpy(lb_job_alloc(c->from->job, sizeof(t)), &t, sizeof(t)));
	return lb_choice_always(c->from, all->at[all->count - 1]);
}

/* The value of <c> is the number of a server in `hosts`. */
static const struct lb_choice *routing_server(void *context, const struct lb_choice *c)
{
	struct step step = *(struct step *)context;
	const struct lb_stmt *server = step.hosts.at[strtoul(c->value, NULL, 10)];
	const struct lb_stmt *pass = lb_stmt_find(server, "proxy_pass");

	step.arrival.server = server;
	if (!pass) {
		lb_remark_outage(server, "the clients of this server are refused: it has no "
					 "`proxy_pass`");
		return lb_choice_always(server, NULL);
	}
	return lb_choice_then(lb_nginx_expand(&step.arrival, pass, lb_stmt_word(pass, 1)),
			      routing_target, &step);
}

/* `server_name` selects among the servers at one address as a map with `hostnames` would. */
static const struct lb_choice *routing_by_name(const struct step *step)
{
	const struct lb_stmt *first = step->hosts.at[0];
	struct lb_stmt *map = lb_stmt_twin(first);
	struct lb_job *job = first->job;

	if (step->hosts.count == 1)
		return lb_choice_always(first, "0");
	lb_stmt_copy(map, first, "")->words = lb_word_split(job, "hostnames", " ");
	lb_stmt_copy(map, first, "")->words = lb_word_split(job, "default 0", " ");
	for (size_t i = 0; i < step->hosts.count; i++)
		lb_stmt_each (s, (struct lb_stmt *)step->hosts.at[i])
			for (size_t j = 1; lb_stmt_is(s, "server_name") && j < s->words.count; j++)
				if (lb_stmt_word(s, j)[0])
					lb_stmt_copy(map, s, "")->words = lb_word_split(
						job,
						lb_job_print(job, "%s %zu", lb_stmt_word(s, j), i),
						" ");
	return lb_nginx_map(&step->arrival, map,
			    step->arrival.ends_tls ? "$ssl_server_name"
						   : "$ssl_preread_server_name");
}

/* The targets of the clients that arrive at <listen>. */
static const struct lb_choice *routing_listen(struct step step, const struct lb_stmt *listen)
{
	struct lb_nginx_arrival *a = &step.arrival;
	const struct lb_choice *targets;

	step.hosts = routing_hosts(listen->parent);
	/* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): a server is among its own hosts */
	a->server = step.hosts.at[0];
	a->ends_tls = lb_stmt_search(listen, 2, "ssl");
	a->prereads = !a->is_udp && !a->ends_tls && lb_nginx_is_on(a->server, "ssl_preread");
	targets = lb_choice_then(routing_by_name(&step), routing_server, &step);
	if (!a->prereads)
		return targets;
	/* nginx closes a connection that is still silent after `preread_timeout`. */
	step.r->prereads = true;
	return lb_choice_if(lb_choice_test(listen, lb_when_sends(LB_WHEN_TLS | LB_WHEN_OTHER)),
			    targets, lb_choice_always(listen, NULL));
}

static const char *routing_name(const void *value)
{
	return ((const struct target *)value)->name;
}

static uint64_t routing_idle_ms(const struct lb_stmt *server)
{
	const struct lb_stmt *s = lb_stmt_setting(server, "proxy_timeout");

	return s ? lb_nginx_time(s, lb_stmt_word(s, 1)) : 10 * LB_MINUTE;
}

/* Overrides in <route> what the rule has from its own server. */
static void routing_fill_guest(const struct routing *r, struct lb_node *route,
			       const struct target *t)
{
	bool is_inner = !routing_listens_within(r->server, t->server);
	bool sends_header = lb_nginx_is_on(t->server, "proxy_protocol");

	routing_compare(r, t->server, OF_THE_RULE);
	if (t->ends_tls && !is_inner)
		routing_compare(r, t->server, OF_THE_HANDSHAKE);
	if (t->ends_tls)
		lb_nginx_tls(route, t->server);
	if (sends_header != lb_nginx_is_on(r->server, "proxy_protocol"))
		lb_node_word(route, "proxy_protocol", sends_header ? "v1" : "none");
	lb_nginx_set_time(route, "timeouts.connect_ms", t->server, "proxy_connect_timeout",
			  LB_MINUTE);
	if (!is_inner || routing_idle_ms(t->server) < routing_idle_ms(r->server))
		lb_nginx_set_time(route, "timeouts.idle_ms", t->server, "proxy_timeout",
				  10 * LB_MINUTE);
}

static void routing_fill(void *context, struct lb_node *pool, const struct lb_choice *c)
{
	const struct routing *r = context;
	const struct target *t = c->value;
	const struct lb_stmt *upstream = lb_stmt_named(t->server->parent, "upstream", t->name);

	lb_stmt_each (s, upstream)
		if (routing_socket(upstream->parent, lb_stmt_word(s, 1)))
			lb_remark_outage(
				s, "nothing listens at this unix socket any more. Its server "
				   "becomes a route only if it is the only one of the upstream");
	lb_nginx_upstream(pool, t->server, c->from, t->name);
	/* In the rule, it would pass its keys on to the routes of other servers. */
	if (lb_nginx_is_on(t->server, "proxy_ssl") && !lb_node_get(r->rule, "protocol"))
		lb_nginx_backend_tls(pool, t->server);
	if (t->server != r->server)
		routing_fill_guest(r, pool, t);
}

void lb_nginx_routing(struct lb_node *rule, const struct lb_stmt *listen)
{
	struct routing r = {listen->parent, rule};
	struct step step = {&r, {.port = routing_port_of(listen), .has_address = true}};
	const struct lb_choice *choice;

	step.arrival.texts = &r.texts;
	step.arrival.is_udp = lb_stmt_search(listen, 2, "udp");
	if (step.arrival.port[strspn(step.arrival.port, "0123456789")])
		step.arrival.port = NULL;
	choice = routing_listen(step, listen);
	lb_routes_write(rule, choice,
			&(struct lb_routes_writer){routing_name, routing_fill, &r,
						   lb_stmt_search(listen, 2, "ssl"), r.has_guests});
	if (r.prereads)
		lb_nginx_set_time(rule, "timeouts.inspect_ms", r.server, "preread_timeout",
				  30 * LB_SECOND);
}

static bool routing_names(const struct lb_stmt *block, const char *socket)
{
	lb_stmt_each (s, block)
		if (!lb_stmt_is(s, "listen") &&
		    (!strcmp(lb_stmt_word(s, s->words.count > 1), socket) ||
		     routing_names(s, socket)))
			return true;
	return false;
}

bool lb_nginx_listen_is_inner(const struct lb_stmt *listen)
{
	const char *socket = lb_stmt_word(listen, 1);

	return lb_word_after(socket, "unix:") && !lb_stmt_search(listen, 2, "udp") &&
	       routing_names(listen->parent->parent, socket);
}

/* Adds <listen> at <port> to the copy of its server for that port, which is made if need be. */
static void routing_add_port(struct lb_array *copies, const struct lb_stmt *listen, uint64_t port)
{
	const char *word = lb_stmt_word(listen, 1);
	const char *number = lb_job_print(listen->job, "%u", (unsigned int)port);
	struct lb_stmt *copy = NULL;

	for (size_t i = 0; i < copies->count; i++)
		if (!strcmp(routing_port_of(lb_stmt_find(copies->at[i], "listen")), number))
			copy = copies->at[i];
	if (!copy) {
		copy = lb_stmt_twin(listen->parent);
		lb_stmt_each (s, listen->parent)
			if (!lb_stmt_is(s, "listen"))
				lb_stmt_copy(copy, s, "");
		lb_job_push(listen->job, copies, copy);
	}
	lb_stmt_copy(copy, listen, "")->words.at[1] = lb_job_print(
		listen->job, "%.*s%s", (int)(routing_port_of(listen) - word), word, number);
}

struct lb_array lb_nginx_rule_servers(const struct lb_stmt *server)
{
	struct lb_array servers = {0};

	if (routing_hosts(server).at[0] != server)
		return servers;
	if (!lb_nginx_reads_port(server)) {
		lb_job_push(server->job, &servers, server);
		return servers;
	}
	lb_stmt_each (s, server) {
		const char *at = routing_port_of(s);
		uint64_t first = 0, last;

		if (!lb_stmt_is(s, "listen"))
			continue;
		lb_word_digits(&at, &first);
		last = first;
		if (*at == '-' && ++at)
			lb_word_digits(&at, &last);
		if (*at || !first || last - first + servers.count >= PORTS_MAX)
			lb_remark_outage(s,
					 "this address is left out: each port needs a rule of its "
					 "own, and a server can have %d",
					 PORTS_MAX);
		else
			for (; first <= last; first++)
				routing_add_port(&servers, s, first);
	}
	return servers;
}
