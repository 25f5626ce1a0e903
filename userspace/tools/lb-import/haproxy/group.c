/* SPDX-License-Identifier: MIT */
/*
 * The servers of one route, where they are not just those of a backend. They are put into a copy of
 * their backend, which is then translated like any other.
 */
#include <string.h>

#include "tools/lb-import/haproxy/routing.h"

#define SERVERS "server|server-template"

const struct lb_stmt *lb_haproxy_group_backend(const struct lb_stmt *s)
{
	return s->is_block ? s : s->parent;
}

/* The servers of <s>. Without weight, a server gets only the clients of its `use-server`. */
static struct lb_array group_servers(const struct lb_stmt *s)
{
	struct lb_array all = lb_haproxy_servers(lb_haproxy_group_backend(s)), own = {0};
	bool has_rules = lb_stmt_find(s, "use-server");

	for (size_t i = 0; i < all.count; i++) {
		const struct lb_haproxy_server *server = all.at[i];
		const struct lb_haproxy_option *weight = lb_haproxy_server_option(server, "weight");

		if (s->is_block ? !has_rules || !weight || lb_stmt_number(weight->s, weight->value)
				: server->s == s)
			lb_job_push(s->job, &own, server);
	}
	return own;
}

static bool group_has(const struct lb_array *servers, const struct lb_stmt *s)
{
	lb_job_spend(s->job, servers->count);
	for (size_t i = 0; i < servers->count; i++)
		if (((struct lb_haproxy_server *)servers->at[i])->s == s)
			return true;
	return false;
}

static bool group_has_backup(const struct lb_array *servers)
{
	for (size_t i = 0; i < servers->count; i++)
		if (lb_haproxy_server_option(servers->at[i], "backup"))
			return true;
	return false;
}

/* Whether every line of <a>, except for its servers, is in <b> too. */
static bool group_settings_within(const struct lb_stmt *a, const struct lb_stmt *b)
{
	lb_stmt_each (s, a) {
		bool found = lb_stmt_is(s, SERVERS "|description|mode|log|option tcplog");

		for (const struct lb_stmt *other = b->first; other && !found; other = other->next)
			found = !strcmp(lb_stmt_rest(s, 0), lb_stmt_rest(other, 0));
		if (!found)
			return false;
	}
	return a->inherits == b->inherits;
}

static void group_add_spare(struct lb_stmt *copy, const struct lb_stmt *first,
			    const struct lb_stmt *spare, const struct lb_stmt *from)
{
	const struct lb_stmt *a = lb_haproxy_group_backend(first),
			     *b = lb_haproxy_group_backend(spare);
	struct lb_array own = group_servers(first), more = group_servers(spare);

	if ((first->is_block && group_has_backup(&own)) ||
	    (spare->is_block && group_has_backup(&more)))
		lb_remark_routing(from,
				  "the backups of %.60s and the servers of %.60s now share the "
				  "clients: there is only one level of backups",
				  lb_stmt_word(first, 1), lb_stmt_word(spare, 1));
	if (a != b && !(group_settings_within(a, b) && group_settings_within(b, a)))
		lb_remark_routing(b,
				  "the servers of %.60s become backups of %.60s, with its settings",
				  lb_stmt_word(b, 1), lb_stmt_word(a, 1));
	for (size_t i = 0; i < more.count; i++) {
		const struct lb_stmt *s = ((struct lb_haproxy_server *)more.at[i])->s;

		if (s != first)
			lb_stmt_copy(copy, s, spare->is_block ? "backup" : "backup weight 1");
	}
	lb_stmt_copy(copy, from, "")->words = lb_word_split(from->job, "option allbackups", " ");
}

const struct lb_stmt *lb_haproxy_group(const struct lb_stmt *first, const struct lb_stmt *spare,
				       const struct lb_stmt *from)
{
	const struct lb_stmt *backend = lb_haproxy_group_backend(first);
	struct lb_array own = group_servers(first);
	struct lb_stmt *copy;

	if (!spare && first->is_block && own.count == lb_haproxy_servers(first).count)
		return first;
	copy = lb_stmt_twin(backend);
	lb_stmt_each (s, backend)
		if (!lb_stmt_is(s, SERVERS) || group_has(&own, s))
			lb_stmt_copy(copy, s, s == first ? "no-backup weight 1" : "");
	if (spare)
		group_add_spare(copy, first, spare, from);
	return copy;
}

/* One spelling for the address of a unix socket. NULL: <word> is another address. */
static const char *group_socket(const char *word)
{
	if (lb_word_among(word, "unix@*|uxst@*"))
		return strchr(word, '@') + 1;
	return lb_word_among(word, "/*|abns@*|abnsz@*") ? word : NULL;
}

/* HAProxy finds a server's socket below its `chroot`, and a listener's below `unix-bind prefix`. */
static bool group_leads_to(const struct lb_stmt *server, const struct lb_stmt *bind)
{
	const char *to = group_socket(lb_stmt_word(server, 2));
	const char *at = group_socket(lb_stmt_word(bind, 1));
	const char *root, *prefix;

	if (!to || !at || !strcmp(to, at))
		return to && at;
	root = lb_stmt_word(lb_haproxy_global(server, "chroot"), 1);
	prefix = lb_haproxy_value(lb_haproxy_global(server, "unix-bind"), "prefix");
	at = lb_word_after(lb_job_print(bind->job, "%s%s", prefix, at), root);
	return at && !strcmp(at + strspn(at, "/"), to + strspn(to, "/"));
}

const struct lb_stmt *lb_haproxy_group_socket(const struct lb_stmt *server)
{
	if (!lb_stmt_is(server, "server") || !group_socket(lb_stmt_word(server, 2)))
		return NULL;
	lb_stmt_each (proxy, server->parent->parent)
		lb_stmt_each (s, proxy)
			if (lb_stmt_is(s, "bind") && group_leads_to(server, s))
				return s;
	return NULL;
}

/* That socket, if <server> passes its clients on as the listener expects them. */
static const struct lb_stmt *group_bind_of(const struct lb_haproxy_server *server)
{
	const struct lb_stmt *bind = lb_haproxy_group_socket(server->s);

	if (!bind || lb_haproxy_server_option(server, "ssl") ||
	    !lb_haproxy_server_option(server, "send-proxy*") !=
		    !lb_stmt_search(bind, 2, "accept-proxy"))
		return NULL;
	return bind;
}

/* A frontend may have a socket for each process. */
const struct lb_stmt *lb_haproxy_group_bind(const struct lb_stmt *s)
{
	struct lb_array servers = group_servers(s);
	const struct lb_stmt *first = servers.count ? group_bind_of(servers.at[0]) : NULL;

	for (size_t i = 1; first && i < servers.count; i++) {
		const struct lb_stmt *bind = group_bind_of(servers.at[i]);

		if (!bind || bind->parent != first->parent)
			return NULL;
	}
	return first;
}

bool lb_haproxy_bind_is_inner(const struct lb_stmt *bind)
{
	if (!group_socket(lb_stmt_word(bind, 1)))
		return false;
	lb_stmt_each (proxy, bind->parent->parent)
		lb_stmt_each (s, proxy)
			if (lb_stmt_is(s, "server") && group_leads_to(s, bind))
				return true;
	return false;
}
