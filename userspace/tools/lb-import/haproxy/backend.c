/* SPDX-License-Identifier: MIT */
/* Translates a backend of HAProxy: its servers, and what happens when they fail. */
#include <string.h>
#include <sys/param.h>

#include "tools/lb-import/haproxy/limits.h"
#include "tools/lb-import/unix_socket.h"

#define RETRIES_MAX 255
#define RECORDS_MAX 256 /* SRV records of one name that become backends */

/* In `mode tcp`, HAProxy uses round robin in place of these. */
#define HASHES_OF_HTTP "uri|url_param|hdr(*"

struct backend {
	struct lb_node *pool;
	const struct lb_haproxy_use *use;
	const struct lb_stmt *s;
	struct lb_array servers,
		regular; /* those that are carried over; those that are no backups */
};

static const char *backend_address_word(const struct lb_stmt *server)
{
	return lb_stmt_word(server, lb_stmt_is(server, "server") ? 2 : 3);
}

static bool backend_address(const struct lb_stmt *server, struct lb_haproxy_address *ret)
{
	return lb_haproxy_address(server, backend_address_word(server), ret);
}

static bool backend_is_unix_socket(const struct lb_stmt *server)
{
	return lb_unix_socket_is_of_haproxy(backend_address_word(server));
}

/* SRV records have their ports, and a variable may hide one. */
static bool backend_lacks_port(const struct lb_haproxy_address *a)
{
	return a->port[0] ? strchr("+-", a->port[0]) != NULL
			  : a->host[0] != '_' && !lb_word_has_variable(a->host);
}

static bool backend_has_offset(const struct lb_haproxy_address *a)
{
	return backend_lacks_port(a) && !lb_word_among(a->port, "|+0|-0");
}

bool lb_haproxy_backend_shifts_port(const struct lb_stmt *backend)
{
	struct lb_haproxy_address a;

	lb_stmt_each (s, backend)
		if (lb_stmt_is(s, "server|server-template") && backend_address(s, &a) &&
		    backend_has_offset(&a))
			return true;
	return false;
}

/* NULL: the server cannot be carried over. */
static const char *backend_target(const struct backend *b, struct lb_haproxy_server *server)
{
	const struct lb_stmt *s = server->s;
	struct lb_haproxy_address a;

	if (backend_is_unix_socket(s))
		return lb_unix_socket_of_haproxy(s, backend_address_word(s));
	if (!backend_address(s, &a) || (backend_has_offset(&a) && !b->use->port)) {
		lb_remark_outage(s, "this server is left out: it needs a host and a port");
		return NULL;
	}
	/* Brackets enclose an IPv6 address, even if a variable hides it. */
	server->by_name = lb_shared_is_name(a.host) && backend_address_word(s)[0] != '[';
	if (backend_lacks_port(&a) && lb_node_get(s->job->rule, "accept_proxy_protocol"))
		lb_remark_outage(s, "this server now gets only ports on which the rule listens, "
				    "not any port that a PROXY header names");
	if (backend_lacks_port(&a) && !b->use->port) {
		a.port = "";
	} else if (backend_lacks_port(&a)) {
		int64_t offset = a.port[0] ? (int64_t)lb_stmt_number(s, a.port + 1) : 0;
		int64_t port = (int64_t)lb_stmt_number(s, b->use->port);

		a.port =
			lb_job_print(s->job, "%lld",
				     (long long)(a.port[0] == '-' ? port - offset : port + offset));
	}
	if (!a.host[0] || !strcmp(a.host, "*") || !strcmp(a.host, "0.0.0.0")) {
		lb_remark_routing(
			s,
			"this server is now 127.0.0.1, not the address that the client has used");
		a.host = "127.0.0.1";
	}
	return lb_shared_address(s->job, a.host, a.port);
}

/* A name that only repeats the host says nothing, and one like an address is not allowed. */
static bool backend_keeps_name(const struct lb_stmt *s, const char *target)
{
	const char *name = lb_stmt_word(s, 1), *rest = lb_word_after(target, name);

	return lb_stmt_is(s, "server") && !lb_word_has_variable(name) &&
	       !(rest && (!*rest || *rest == ':')) && name[strspn(name, "0123456789.:")];
}

static void backend_add_server(struct backend *b, struct lb_haproxy_server *server)
{
	const struct lb_haproxy_option *weight = lb_haproxy_server_option(server, "weight");
	uint64_t share = weight ? lb_stmt_number(weight->s, weight->value) : 1;
	const struct lb_stmt *s = server->s;
	const char *target = backend_target(b, server);
	bool backup = lb_haproxy_server_option(server, "backup");

	if (!target)
		return;
	server->node = lb_shared_backend(b->pool, s, target);
	if (backend_keeps_name(s, target)) {
		lb_output_name(server->node, lb_stmt_word(s, 1));
		lb_node_move(lb_node_get(server->node, "addr"), server->node);
	}
	lb_node_number(server->node, "weight", share ?: 1);
	if (backup)
		lb_node_word(server->node, "backup", "true");
	if (!share || lb_haproxy_server_is_disabled(server))
		lb_node_word(server->node, "drain", "true");
	lb_job_push(s->job, &b->servers, server);
	if (!backup)
		lb_job_push(s->job, &b->regular, server);
}

static bool backend_is_checked(const struct lb_haproxy_server *server)
{
	return lb_haproxy_server_option(server, "check|track");
}

/* HAProxy takes a server out of service whose name has gone. Here only a check does that. */
static void backend_check_stale_names(const struct backend *b, const struct lb_array *named)
{
	for (size_t i = 0; i < named->count && b->servers.count > 1; i++) {
		const struct lb_haproxy_server *server = named->at[i];

		if (!backend_is_checked(server))
			lb_remark_routing(server->s,
					  "without `check`, this server now keeps its clients and "
					  "its last address when its name no longer resolves");
	}
}

/* The servers of a `server-template` are given as COUNT or FIRST-LAST. */
static uint64_t backend_template_size(const struct lb_stmt *s)
{
	struct lb_array ends = lb_word_split(s->job, lb_stmt_fixed(s, lb_stmt_word(s, 2)), "-");
	uint64_t first = ends.count > 1 ? lb_stmt_number(s, ends.at[0]) : 1;
	uint64_t last = lb_stmt_number(s, ends.count ? ends.at[ends.count - 1] : "");

	return last > first ? last - first + 1 : 1;
}

/*
 * Whether <server>, which has a name, stands for several addresses. Without `resolvers`, all
 * servers of a template get the first address of their name.
 */
static bool backend_spreads(const struct backend *b, const struct lb_haproxy_server *server)
{
	const struct lb_stmt *s = server->s;
	bool is_template = lb_stmt_is(s, "server-template");
	bool has_records = backend_address_word(s)[0] == '_';
	uint64_t count = is_template ? backend_template_size(s) : 1;

	if (has_records && count >= RECORDS_MAX)
		return true;
	if (has_records || (count > 1 && lb_haproxy_server_option(server, "resolvers"))) {
		lb_remark_routing(s,
				  "all addresses of this name now get clients, where HAProxy takes "
				  "at most %llu%s",
				  (unsigned long long)count, has_records ? "" : " of one family");
		return is_template;
	}
	if (count > 1 && (b->servers.count > 1 || lb_haproxy_server_option(server, "maxconn")))
		lb_remark_routing(s, "without `resolvers`, these servers have one address. It now "
				     "has the weight and the `maxconn` of only one of them");
	return false;
}

static void backend_resolve(struct backend *b)
{
	struct lb_array named = {0};
	const struct lb_haproxy_option *resolvers, *prefer, *init;
	const struct lb_stmt *section;
	bool templates = false, single = false;

	for (size_t i = 0; i < b->servers.count; i++) {
		const struct lb_haproxy_server *server = b->servers.at[i];

		if (!server->by_name)
			continue;
		lb_job_push(b->s->job, &named, server);
		*(backend_spreads(b, server) ? &templates : &single) = true;
	}
	resolvers = lb_haproxy_common_option(&named, "resolvers");
	prefer = resolvers ? lb_haproxy_common_option(&named, "resolve-prefer") : NULL;
	init = lb_haproxy_common_option(&named, "init-addr");
	section = resolvers ? lb_stmt_named(b->s->parent, "resolvers", resolvers->value) : NULL;
	lb_stmt_each (s, section) {
		struct lb_haproxy_address a;

		if (lb_stmt_is(s, "nameserver") && lb_haproxy_address(s, lb_stmt_word(s, 2), &a))
			lb_shared_set_address(
				b->pool, "resolve.server[]", s,
				lb_shared_address(s->job, a.host, a.port[0] ? a.port : "53"));
	}
	if (section) {
		const struct lb_stmt *every = lb_stmt_find(section, "timeout resolve");
		uint64_t ms = every ? lb_haproxy_time(every, lb_stmt_word(every, 2)) : 0;

		lb_node_time(b->pool, "resolve.interval_ms", ms > LB_SECOND ? ms : LB_SECOND);
		backend_check_stale_names(b, &named);
	}
	if (templates)
		lb_node_word(b->pool, "resolve.addresses", "all");
	if (templates && single)
		lb_remark_routing(b->s, "beside a `server-template`, each `server` now stands for "
					"all addresses of its name");
	/* A name may have only IPv4 addresses. The first of all its addresses is IPv6 anyway. */
	if (prefer && lb_word_among(prefer->value, templates ? "ipv4|ipv6" : "ipv4")) {
		lb_node_text(b->pool, "resolve.family", prefer->value);
		lb_remark_outage(prefer->s,
				 "`resolve-prefer` no longer falls back: a name without an %s "
				 "address gets no clients",
				 prefer->value);
	}
	if (init && strstr(init->value, "none"))
		lb_node_word(b->pool, "resolve.required", "false");
	if (init && strpbrk(init->value, ".:"))
		lb_remark_outage(init->s, "the address in `init-addr` is left out: a server whose "
					  "name has no address gets no clients");
}

static bool backend_has_no_choice(const struct backend *b)
{
	const struct lb_haproxy_server *first = b->servers.at[0];

	return b->servers.count == 1 && lb_stmt_is(first->s, "server") &&
	       lb_stmt_word(first->s, 2)[0] != '_';
}

static void backend_balance(struct backend *b)
{
	const struct lb_stmt *s = lb_stmt_setting(b->s, "balance");
	const char *method = lb_stmt_word(s, 1);

	if (backend_has_no_choice(b))
		return;
	if (!strcmp(method, "leastconn"))
		lb_node_word(b->pool, "balance", "least_connections");
	else if (!strcmp(method, "first"))
		lb_node_word(b->pool, "balance", "first");
	else if (lb_word_among(method, "random|random(*") && strcmp(method, "random(1)"))
		lb_node_word(b->pool, "balance", "random_two");
	else if (lb_stmt_is(s, "balance source|balance hash src"))
		lb_shared_source_hash(b->pool, s);
	else if (!lb_word_among(method, "|roundrobin|static-rr|random(1)") &&
		 (lb_haproxy_is_http(b->s) || !lb_word_among(method, HASHES_OF_HTTP)))
		lb_remark_routing(s, "`balance %.40s` has no counterpart: servers take turns",
				  method);
}

/* A number of entries like 200k. */
static uint64_t backend_size(const struct lb_stmt *s, const char *word)
{
	const char *unit = lb_stmt_fixed(s, word);
	uint64_t n = 0;

	if (!lb_word_digits(&unit, &n) || n > UINT32_MAX)
		lb_stmt_fail(s, "stick-table: expected a size like 200k");
	return n << (!*unit ? 0 : strchr("kK", *unit) ? 10 : strchr("mM", *unit) ? 20 : 30);
}

static bool backend_stores_and_matches(const struct backend *b)
{
	return lb_stmt_find(b->s, "stick on|stick store*") &&
	       lb_stmt_find(b->s, "stick on|stick match");
}

/* Whether a `stick` of another backend names the table of this one. */
static bool backend_shares_table(const struct backend *b)
{
	lb_stmt_each (proxy, b->s->parent)
		lb_stmt_each (s, proxy)
			if (proxy != b->s && lb_stmt_is(s, "stick") &&
			    !strcmp(lb_haproxy_value(s, "table"), lb_stmt_word(b->s, 1)))
				return true;
	return false;
}

/* Whether <key> of a `stick` is the same for all clients, so that they share one server. */
static bool backend_key_is_fixed(const struct backend *b, const char *key)
{
	return !strchr(key, ',') &&
	       (lb_word_among(key, "dst|int(*|str(*|always_true") ||
		(b->use->port && !b->use->is_repeated && !strcmp(key, "dst_port")));
}

/* The number of bits in <key> if it is like "src,ipmask(24)", or else 0. */
static uint64_t backend_key_bits(const char *key)
{
	const char *at = lb_word_after(key, "src,ipmask(");
	uint64_t bits;

	return at && lb_word_digits(&at, &bits) && !strcmp(at, ")") ? bits : 0;
}

static void backend_stick_by(struct backend *b, const struct lb_stmt *s,
			     const struct lb_stmt *table)
{
	const char *expire = lb_haproxy_value(table, "expire");
	uint64_t size = backend_size(table, lb_haproxy_value(table, "size"));
	uint64_t bits = backend_key_bits(lb_stmt_word(s, 2));
	struct lb_node *sticky = lb_node_map(b->pool, "sticky");

	sticky->from = s;
	lb_shared_limit(sticky, "ttl_ms", table,
			expire[0] ? lb_haproxy_time(table, expire) : 365 * LB_DAY, 365 * LB_DAY);
	if (backend_key_is_fixed(b, lb_stmt_word(s, 2))) {
		lb_node_number(sticky, "ipv4_prefix", 0);
		lb_node_number(sticky, "ipv6_prefix", 0);
	} else {
		lb_node_number(sticky, "max_clients", size < 4000000 ? size : 4000000);
		if (bits)
			lb_node_number(sticky, "ipv4_prefix", bits);
		if (!strcmp(lb_haproxy_value(table, "type"), "ipv6"))
			lb_node_number(sticky, "ipv6_prefix", 128);
	}
	lb_node_text(sticky, "table", lb_stmt_fixed(table, lb_stmt_word(table->parent, 1)));
	if (!backend_stores_and_matches(b))
		lb_remark_routing(
			s, "this backend now both stores clients in the table and follows it");
	if (lb_haproxy_value(table, "peers")[0])
		lb_remark_routing(table, "the table is not shared with peers");
	if (lb_stmt_search(table, 1, "nopurge"))
		lb_remark_routing(table,
				  "`nopurge` is left out: a full table forgets its oldest client");
}

static void backend_stick(struct backend *b)
{
	lb_stmt_each (s, b->s) {
		const char *owner = lb_haproxy_value(s, "table"), *key = lb_stmt_word(s, 2);
		const struct lb_stmt *table;

		if (!lb_stmt_is(s, "stick"))
			continue;
		table = lb_stmt_find(
			owner[0] ? lb_stmt_named(b->s->parent, "backend|listen|frontend", owner)
				 : b->s,
			"stick-table");
		if (backend_has_no_choice(b) ||
		    (!owner[0] && !backend_stores_and_matches(b) && !backend_shares_table(b)))
			lb_remark_skip(s, NULL);
		else if (table &&
			 (!strcmp(key, "src") || backend_key_bits(key) ||
			  backend_key_is_fixed(b, key)) &&
			 lb_stmt_is(s, "stick on|stick match|stick store-request") &&
			 !lb_stmt_search(s, 3, "if|unless"))
			backend_stick_by(b, s, table);
		else
			lb_remark_routing(
				s, "clients can stick only by their address, without a condition");
	}
}

/* Whether a server gets the client's port of a range. No retry follows then: config/portless.h. */
static bool backend_serves_range(const struct backend *b)
{
	bool range = lb_shared_has_range(b->s->job->rule);
	struct lb_haproxy_address a;

	for (size_t i = 0; range && i < b->servers.count; i++) {
		const struct lb_haproxy_server *server = b->servers.at[i];

		if (backend_address(server->s, &a) && backend_lacks_port(&a))
			return true;
	}
	return false;
}

/* Whether the servers' shares come from a fixed table, which a slow start does not change. */
static bool backend_is_static(const struct backend *b)
{
	const struct lb_stmt *balance = lb_stmt_setting(b->s, "balance");

	return lb_stmt_is(balance, "balance static-rr") ||
	       (lb_stmt_is(balance, "balance source|balance hash") &&
		!lb_stmt_is(lb_stmt_setting(b->s, "hash-type"), "hash-type consistent"));
}

/* How many <retries> go to a client's own server. By default <redispatch> leaves out the last. */
static uint64_t backend_count_own_retries(const struct lb_stmt *redispatch, uint64_t retries)
{
	const char *interval = lb_stmt_word(redispatch, 2),
		   *from_end = lb_word_after(interval, "-");
	uint64_t n = interval[0] ? lb_stmt_number(redispatch, from_end ?: interval) : 1;

	return interval[0] && !from_end ? MIN(n - 1, retries) : retries - MIN(n, retries);
}

/* A sticky or hashed client has a server of its own. The hash of a fixed table always finds it. */
static void backend_own_retries(struct backend *b, const struct lb_stmt *redispatch,
				uint64_t retries)
{
	const struct lb_node *balance = lb_node_get(b->pool, "balance");
	bool hashes = balance && !strcmp(balance->text, "source_hash");
	uint64_t own = hashes && backend_is_static(b)
			       ? retries
			       : backend_count_own_retries(redispatch, retries);

	if (own && (hashes || lb_node_get(b->pool, "sticky")))
		lb_node_number(b->pool, "affinity_retries", own)->from = redispatch;
}

/* So has a client of `use-server`. The others are its backups, and get one try at the end. */
static void backend_retry_spare(struct backend *b, const struct lb_stmt *redispatch,
				uint64_t retries)
{
	uint64_t own = backend_count_own_retries(redispatch, retries);

	lb_node_number(b->pool, "retries", own);
	if (own + 1 != retries)
		lb_remark_routing(redispatch, "without `check`, a client of `use-server` now gets "
					      "exactly one try at another server");
}

/*
 * Without checks, HAProxy uses a backup only while no other server is in service. Ours would also
 * get the clients that the others refuse, unless it drains.
 */
static void backend_drain_backups(struct backend *b)
{
	bool serves = false;

	for (size_t i = 0; i < b->regular.count; i++) {
		const struct lb_haproxy_server *server = b->regular.at[i];

		serves |= !lb_node_get(server->node, "drain");
	}
	for (size_t i = 0; serves && i < b->servers.count; i++) {
		const struct lb_haproxy_server *server = b->servers.at[i];

		if (!lb_node_get(server->node, "backup"))
			continue;
		lb_node_word(server->node, "drain", "true");
		lb_remark_note(server->s, "this backup drains: HAProxy never uses it either, as no "
					  "server has a check");
	}
}

static void backend_retries(struct backend *b)
{
	const struct lb_stmt *s = lb_stmt_setting(b->s, "retries");
	const struct lb_stmt *redispatch =
		lb_haproxy_option(b->s, "redispatch") ?: lb_stmt_setting(b->s, "redispatch|redisp");
	const struct lb_stmt *causes = lb_stmt_setting(b->s, "retry-on");
	uint64_t retries = s ? lb_stmt_number(s, lb_stmt_word(s, 1)) : 3;

	if (causes && !lb_stmt_search(causes, 1, "conn-failure|all-retryable-errors"))
		retries = 0;
	if (retries > RETRIES_MAX)
		lb_remark_outage(s, "`retries` can be at most %d", RETRIES_MAX);
	retries = MIN(retries, RETRIES_MAX);
	lb_node_number(b->pool, "retries", retries);
	if (!retries || !redispatch || lb_stmt_is(redispatch, "option redispatch 0")) {
		lb_node_word(b->pool, "redispatch", "false");
		return;
	}
	backend_own_retries(b, redispatch, retries);
	if (b->servers.count > 1 && backend_serves_range(b))
		lb_remark_outage(redispatch,
				 "at a port of a range, a client gets no other server when one "
				 "without a port fails; list the ports one by one in `listen` to "
				 "get that");
	if (lb_node_get(b->pool, "health_check"))
		return;
	if (b->use->has_spare)
		backend_retry_spare(b, redispatch, retries);
	else
		backend_drain_backups(b);
}

static void backend_source(struct backend *b)
{
	const struct lb_stmt *s = lb_stmt_setting(b->s, "source");
	const struct lb_haproxy_option *option = lb_haproxy_common_option(&b->servers, "usesrc");
	const char *usesrc = option ? option->value : lb_haproxy_value(s, "usesrc");
	struct lb_haproxy_address a;

	if (lb_word_among(usesrc, "client|clientip")) {
		lb_shared_client_source(b->pool, option ? option->s : s);
		return;
	}
	if (usesrc[0] || lb_stmt_search(s, 2, "interface"))
		lb_remark_differs(option ? option->s : s,
				  "`interface`, and `usesrc` with another address than the "
				  "client's, have no counterpart");
	for (size_t i = 0; i <= b->servers.count; i++) {
		const struct lb_haproxy_server *server = i ? b->servers.at[i - 1] : NULL;
		const struct lb_haproxy_option *o =
			i ? lb_haproxy_server_option(server, "source") : NULL;
		const struct lb_stmt *at = o ? o->s : i ? NULL : s;

		if (!at || !lb_haproxy_address(
				   at, lb_stmt_fixed(at, o ? o->value : lb_stmt_word(s, 1)), &a))
			continue;
		if (a.port[0])
			lb_remark_differs(at, "the ports of `source` are left out");
		if (!lb_word_among(a.host, "|0.0.0.0|::"))
			lb_node_text(i ? server->node : b->pool, "source", a.host)->from = at;
	}
}

static void backend_transport(struct backend *b)
{
	const struct lb_haproxy_option *header =
		lb_haproxy_common_option(&b->servers, "send-proxy*");
	const struct lb_haproxy_option *ssl = lb_haproxy_common_option(&b->servers, "ssl");

	backend_source(b);
	if (header)
		lb_node_word(b->pool, "proxy_protocol",
			     strcmp(header->name, "send-proxy") ? "v2" : "v1");
	if (header && b->use->ends_tls && !strcmp(header->name, "send-proxy-v2"))
		lb_remark_differs(header->s,
				  "the header of `send-proxy-v2` now also describes the "
				  "client's TLS, as that of `send-proxy-v2-ssl-cn` does");
	if (ssl)
		lb_haproxy_server_tls(b->pool, "backend_tls", &b->servers, ssl->s);
}

static void backend_failover(struct backend *b)
{
	struct lb_node *slow_start = lb_node_get(b->pool, "health_check.slow_start_ms");
	bool backups = b->regular.count < b->servers.count, down, up;
	struct lb_array checked = {0};

	if (slow_start && backend_is_static(b))
		lb_node_move(slow_start, NULL);
	if (backups && !lb_haproxy_option(b->s, "allbackups"))
		lb_node_word(b->pool, "backups", "first");
	if (!lb_node_get(b->pool, "health_check"))
		return;
	/* A server without a check is never marked down. */
	for (size_t i = 0; i < b->servers.count; i++) {
		const struct lb_haproxy_server *server = b->servers.at[i];

		if (!lb_node_get(server->node, "check.enabled"))
			lb_job_push(b->s->job, &checked, server);
	}
	down = lb_haproxy_common_option(&checked, "on-marked-down");
	up = backups && lb_haproxy_common_option(&b->regular, "on-marked-up");
	if (down)
		lb_node_word(b->pool, "on_down", "reset");
	if (up || (down && backups))
		lb_node_word(b->pool, "on_up", up ? "reset_backups" : "keep");
}

void lb_haproxy_backend(struct lb_node *pool, const struct lb_haproxy_use *use)
{
	struct backend b = {.pool = pool, .use = use, .s = use->backend};
	struct lb_array all = lb_haproxy_servers(b.s);

	for (size_t i = 0; i < all.count; i++)
		backend_add_server(&b, all.at[i]);
	if (!b.servers.count)
		return;
	lb_shared_scale_weights(pool);
	backend_resolve(&b);
	backend_balance(&b);
	backend_stick(&b);
	backend_transport(&b);
	lb_haproxy_server_limits(pool, use, &b.servers);
	lb_haproxy_timeouts(pool, use, &b.servers);
	lb_haproxy_check(pool, use, &b.servers);
	backend_retries(&b);
	backend_failover(&b);
}
