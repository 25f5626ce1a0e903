/* SPDX-License-Identifier: MIT */
/* Translates HAProxy's health checks: which servers have one, and when and where it connects. */
#include "tools/lb-import/haproxy/check.h"

#include <string.h>

#include "tools/lb-import/checks.h"

/* Most servers in a chain of `track`. HAProxy refuses a loop. */
#define TRACKS_MAX 16

struct check {
	struct lb_node *pool;
	const struct lb_haproxy_use *use;
	struct lb_haproxy_dialogue dialogue;
	struct lb_array servers; /* those with `check` or `track` */
	struct lb_array targets; /* the same, as struct target */
};

/* How one server is checked. */
struct target {
	const struct lb_haproxy_server *own;
	/* The server that has the `check`, with the node of <own>: itself, or the one it tracks. */
	struct lb_haproxy_server checked;
	bool elsewhere; /* it has an address or a port that clients may not use */
	bool tls, header;
};

/* --- track ------------------------------------------------------------------------------------ */

/* The server that `track [BACKEND/]SERVER` names, or NULL. */
static const struct lb_haproxy_server *check_find_tracked(const struct lb_haproxy_server *server,
							  const struct lb_haproxy_option *track)
{
	const struct lb_stmt *backend = server->s->parent;
	struct lb_array names = lb_word_split(backend->job, track->value, "/"), all;

	if (names.count == 2)
		backend = lb_stmt_named(backend->parent, "backend|listen", names.at[0]);
	if (!backend || !names.count)
		return NULL;
	all = lb_haproxy_servers(backend);
	for (size_t i = 0; i < all.count; i++) {
		server = all.at[i];
		if (lb_stmt_is(server->s, "server") &&
		    !strcmp(lb_stmt_word(server->s, 1), names.at[names.count - 1]))
			return server;
	}
	return NULL;
}

/* The server whose check decides on <own>, or NULL. */
static const struct lb_haproxy_server *check_follow_tracks(const struct lb_haproxy_server *own)
{
	const struct lb_haproxy_server *server = own;
	const struct lb_stmt *s = own->s;

	for (int i = 0; server && i < TRACKS_MAX; i++) {
		const struct lb_haproxy_option *track = lb_haproxy_server_option(server, "track");

		if (i && lb_haproxy_server_is_disabled(server))
			lb_node_word(own->node, "drain", "true");
		/* HAProxy runs no checks in a disabled backend, so the server stays up. */
		if (i && !track && lb_haproxy_is_disabled(server->s->parent))
			return NULL;
		if (!track && lb_haproxy_server_option(server, "check"))
			return server;
		server = track ? check_find_tracked(server, track) : NULL;
	}
	if (lb_haproxy_server_option(own, "track"))
		lb_remark_routing(s, "`track` is left out: it leads to no server with `check`");
	return NULL;
}

static const char *check_source_of(const struct lb_haproxy_server *server)
{
	const struct lb_haproxy_option *o = lb_haproxy_server_option(server, "source");

	return o ? o->value : lb_stmt_word(lb_stmt_setting(server->s->parent, "source"), 1);
}

static void check_add_server(struct check *c, const struct lb_haproxy_server *server)
{
	const struct lb_haproxy_server *checked = check_follow_tracks(server);
	struct lb_job *job = server->s->job;
	struct target *t;

	if (!checked)
		return;
	c->dialogue.backend = c->dialogue.backend ?: checked->s->parent;
	if (checked->s->parent != c->dialogue.backend)
		lb_remark_routing(server->s,
				  "in spite of `track`, all servers have the same kind of check, "
				  "that of %.60s",
				  lb_stmt_word(c->dialogue.backend, 1));
	if (strcmp(check_source_of(checked), check_source_of(server)))
		lb_remark_routing(server->s, "in spite of `track`, the check now comes from the "
					     "`source` of this server");
	t = lb_job_new(job, struct target);
	*t = (struct target){.own = server, .checked = {.s = checked->s, .node = server->node}};
	for (size_t i = 0; i < checked->options.count; i++)
		lb_job_push(job, &t->checked.options, checked->options.at[i]);
	lb_job_push(job, &c->servers, server);
	lb_job_push(job, &c->targets, t);
}

/* --- where checks connect --------------------------------------------------------------------- */

static void check_write_address(struct target *t, const struct lb_stmt *s, const char *host,
				const char *port)
{
	struct lb_node *node = t->own->node;

	if (host[0])
		lb_node_text(node, "check.address", lb_stmt_fixed(s, host))->from = s;
	if (port[0])
		lb_node_number(node, "check.port", lb_stmt_number(s, port))->from = s;
	t->elsewhere |= host[0] || port[0];
}

/* <addr> may have a port too, and <port> comes before that. Both may be "". */
static void check_connect_to(struct target *t, const struct lb_stmt *s, const char *addr,
			     const char *port)
{
	struct lb_haproxy_address a = {"", ""};

	if (addr[0] && !lb_haproxy_address(s, lb_stmt_fixed(s, addr), &a)) {
		lb_remark_routing(s, "`addr` is left out: it needs an IP address");
		a = (struct lb_haproxy_address){"", ""};
	}
	if (strchr(port, '(')) {
		lb_remark_routing(s, "`port` is left out: it needs a number");
		port = "";
	}
	check_write_address(t, s, a.host, port[0] ? port : a.port);
}

/* Later settings replace earlier ones: the server, its `addr` and `port`, those of `connect`. */
static void check_address(const struct check *c, struct target *t)
{
	const struct lb_haproxy_option *addr = lb_haproxy_server_option(&t->checked, "addr");
	const struct lb_haproxy_option *port = lb_haproxy_server_option(&t->checked, "port");
	const struct lb_stmt *s = t->checked.s, *connect = c->dialogue.connect;
	struct lb_haproxy_address tracked, own = {"", ""};

	if (s != t->own->s && lb_haproxy_address(s, lb_stmt_word(s, 2), &tracked)) {
		if (lb_stmt_is(t->own->s, "server"))
			(void)lb_haproxy_address(t->own->s, lb_stmt_word(t->own->s, 2), &own);
		check_write_address(t, s, !strcmp(tracked.host, own.host) ? "" : tracked.host,
				    tracked.port);
	} else if (s != t->own->s) {
		lb_remark_routing(t->own->s, "`track` needs a server with a host and a port");
	}
	if (addr)
		check_connect_to(t, addr->s, addr->value, "");
	if (port)
		check_connect_to(t, port->s, "", port->value);
	if (connect)
		check_connect_to(t, connect, lb_haproxy_value(connect, "addr"),
				 lb_haproxy_value(connect, "port"));
}

static void check_push_option(struct target *t, const struct lb_stmt *s, const char *name,
			      const char *value)
{
	struct lb_haproxy_option *o = lb_job_new(s->job, struct lb_haproxy_option);

	*o = (struct lb_haproxy_option){.s = s, .name = name, .value = value};
	lb_job_push(s->job, &t->checked.options, o);
}

static bool check_refuses_tls(const struct lb_haproxy_server *server)
{
	bool refuses = false;

	for (size_t i = 0; i < server->options.count; i++) {
		const struct lb_haproxy_option *o = server->options.at[i];

		refuses |= !strcmp(o->name, "no-check-ssl");
	}
	return refuses;
}

/*
 * A check uses TLS and the PROXY header as clients do, unless its server has `addr` or `port`. A
 * `connect` without `default` uses only what it names itself.
 */
static void check_transport(const struct check *c, struct target *t)
{
	const struct lb_haproxy_server *server = &t->checked;
	const struct lb_stmt *connect = c->dialogue.connect;
	const struct lb_haproxy_option *header = lb_haproxy_server_option(server, "send-proxy*");
	const struct lb_node *version = lb_node_get(c->pool, "proxy_protocol");
	bool like_clients = !lb_haproxy_server_option(server, "addr|port");
	const char *sni = lb_haproxy_value(connect, "sni");

	if (!connect || lb_stmt_search(connect, 2, "default")) {
		t->tls = lb_haproxy_server_option(server, "check-ssl") ||
			 (like_clients && lb_haproxy_server_option(server, "ssl") &&
			  !check_refuses_tls(server));
		t->header = lb_haproxy_server_option(server, "check-send-proxy") ||
			    (like_clients && header);
	} else {
		check_push_option(t, connect, "no-check-sni", "");
	}
	t->tls |= lb_stmt_search(connect, 2, "ssl") > 0;
	t->header |= lb_stmt_search(connect, 2, "send-proxy") > 0;
	if (sni[0])
		check_push_option(t, connect, "check-sni", sni);
	if (t->header && (header && strcmp(header->name, "send-proxy")) !=
				 (version && !strcmp(version->text, "v2")))
		lb_remark_routing(t->own->s,
				  "the check's PROXY header now has the version of the clients'");
}

/* Our defaults follow the clients' connections too, so the keys are written only where needed. */
static void check_write_transport(struct check *c)
{
	bool has_tls = lb_node_get(c->pool, "backend_tls");
	bool has_header = lb_node_get(c->pool, "proxy_protocol");
	bool says_tls = has_tls ||
			(c->use->is_sni_route && lb_stmt_is(c->dialogue.option, "option httpchk"));
	struct lb_array secured = {0};
	bool says_header = false;

	for (size_t i = 0; i < c->targets.count; i++) {
		struct target *t = c->targets.at[i];

		says_header |= t->header != has_header || (t->header && t->elsewhere);
		if (t->tls)
			lb_job_push(c->pool->from->job, &secured, &t->checked);
	}
	for (size_t i = 0; i < c->targets.count; i++) {
		const struct target *t = c->targets.at[i];

		if (says_tls || secured.count)
			lb_node_word(t->own->node, "check.tls", t->tls ? "true" : "false");
		if (says_header)
			lb_node_word(t->own->node, "check.send_proxy",
				     t->header ? "true" : "false");
	}
	if (secured.count)
		lb_haproxy_server_tls(c->dialogue.node, "tls_settings", &secured,
				      c->dialogue.node->from);
}

/* --- when checks run -------------------------------------------------------------------------- */

static uint64_t check_time(const struct target *t, const char *option, const char *path,
			   uint64_t fallback)
{
	const struct lb_haproxy_option *o = lb_haproxy_server_option(&t->checked, option);
	uint64_t ms = o ? lb_haproxy_time(o->s, o->value) : fallback;

	if (ms)
		lb_node_time(t->own->node, path, ms)->from = o ? o->s : t->own->s;
	return ms;
}

/* <worth> is what one result adds to the count. */
static void check_count(const struct target *t, const char *option, const char *path,
			uint64_t fallback, uint64_t worth)
{
	const struct lb_haproxy_option *o = lb_haproxy_server_option(&t->checked, option);
	uint64_t count = o ? lb_stmt_number(o->s, o->value) : fallback;

	lb_node_number(t->own->node, path, (count + worth - 1) / worth)->from =
		o ? o->s : t->own->s;
}

/*
 * A whole check may take `inter`. With `timeout check`, that is the limit for the answer, and the
 * connect and its TLS handshake have the shorter one of `inter` and `timeout connect`.
 */
static void check_timing(const struct check *c, const struct target *t)
{
	uint64_t inter = check_time(t, "inter", "check.interval_ms", 2 * LB_SECOND);
	uint64_t first = inter < LB_HOUR ? inter : LB_HOUR, answer, connect;
	const struct lb_stmt *backend = t->checked.s->parent;
	const struct lb_stmt *s = lb_haproxy_timeout(backend, "check", &answer);
	bool talks = c->dialogue.step || lb_stmt_is(c->dialogue.option, "option httpchk");

	check_time(t, "fastinter", "check.fast_interval_ms", inter);
	check_time(t, "downinter", "check.down_interval_ms", 0);
	if (s && lb_haproxy_timeout(backend, "connect", &connect) && connect < first)
		first = connect;
	if (s && talks)
		lb_node_time(t->own->node, "check.connect_timeout_ms", first);
	lb_shared_limit(t->own->node, "check.timeout_ms", s, s && talks ? answer : first, LB_HOUR);
	check_count(t, "fall", "check.fall", 3, 1);
	/* HAProxy reports a success of these two both in their own code and in tcpcheck_main(). */
	check_count(t, "rise", "check.rise", 2,
		    lb_stmt_is(c->dialogue.option, "option mysql-check|option ldap-check") ? 2 : 1);
}

static void check_start(struct check *c)
{
	const struct lb_haproxy_option *slow = lb_haproxy_common_option(&c->servers, "slowstart");
	const struct lb_haproxy_option *state = lb_haproxy_common_option(&c->servers, "init-state");

	if (slow && lb_haproxy_time(slow->s, slow->value))
		lb_shared_limit(c->dialogue.node, "slow_start_ms", slow->s,
				lb_haproxy_time(slow->s, slow->value), LB_HOUR);
	if (state && lb_word_among(state->value, "down|fully-down"))
		lb_node_word(c->dialogue.node, "initial", "unknown");
	if (state && !lb_word_among(state->value, "up|down"))
		lb_remark_timing(state->s,
				 "in spite of `init-state`, the first check decides alone");
}

/* --- the check -------------------------------------------------------------------------------- */

static void check_dialogue(struct check *c)
{
	struct lb_haproxy_dialogue *d = &c->dialogue;
	const struct lb_stmt *rules = lb_stmt_find(d->backend, "tcp-check|http-check");
	const struct lb_node *pause;

	d->option = lb_stmt_setting(d->backend, LB_HAPROXY_CHECK_OPTIONS);
	d->node = lb_node_map(c->pool, "health_check");
	d->node->from = d->option ?: ((struct lb_haproxy_server *)c->servers.at[0])->s;
	if (rules && !lb_stmt_is(d->option, lb_stmt_is(rules, "tcp-check") ? "option tcp-check"
									   : "option httpchk"))
		lb_remark_note(
			rules,
			"these rules are left out: HAProxy ignores them without their `option`");
	if (lb_stmt_is(d->option, "option httpchk"))
		lb_haproxy_check_http(d);
	else if (d->option)
		lb_haproxy_check_tcp(d);
	pause = lb_node_get(d->node, "pause_status");
	if (pause && lb_node_get(c->pool, "sticky"))
		lb_remark_routing(pause->first->from,
				  "sticky clients now leave a server that answers 404 too");
}

/* A pool may have only some servers of its backend: those that a `use-server` selects. */
static bool check_is_used(const struct lb_stmt *backend)
{
	struct lb_array all = lb_haproxy_servers(backend);

	for (size_t i = 0; i < all.count; i++)
		if (lb_haproxy_server_option(all.at[i], "check"))
			return true;
	return false;
}

void lb_haproxy_check(struct lb_node *pool, const struct lb_haproxy_use *use,
		      const struct lb_array *servers)
{
	const struct lb_stmt *own =
		lb_stmt_find(use->backend, LB_HAPROXY_CHECK_OPTIONS "|tcp-check|http-check");
	struct check c = {.pool = pool, .use = use};
	struct lb_array backends = {0};

	for (size_t i = 0; i < servers->count; i++)
		check_add_server(&c, servers->at[i]);
	if (own && c.dialogue.backend != use->backend && !check_is_used(use->backend))
		lb_remark_note(own, "this check is left out: no server has `check`");
	if (!c.targets.count)
		return;
	check_dialogue(&c);
	for (size_t i = 0; i < c.targets.count; i++) {
		struct target *t = c.targets.at[i];

		check_address(&c, t);
		check_transport(&c, t);
		lb_job_push(pool->from->job, &backends, t->own->node);
	}
	check_write_transport(&c);
	for (size_t i = 0; i < c.targets.count; i++)
		check_timing(&c, c.targets.at[i]);
	for (size_t i = 0; i < servers->count; i++) {
		const struct lb_haproxy_server *server = servers->at[i];

		if (!lb_node_get(server->node, "check"))
			lb_node_word(server->node, "check.enabled", "false");
	}
	lb_checks_gather(c.dialogue.node, &backends);
	check_start(&c);
}
