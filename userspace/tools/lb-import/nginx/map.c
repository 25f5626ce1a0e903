/* SPDX-License-Identifier: MIT */
/* Translates a `proxy_pass` with a variable: one from `set`, or from a `map` of the TLS name. */
#include <string.h>

#include "tools/lb-import/nginx/nginx.h"
#include "tools/lb-import/sni_routes.h"

struct map {
	const struct lb_stmt *block;
	const char *behind; /* the variable in `proxy_pass`, such as ":443" */
	struct lb_array routes;
};

static const char *map_target(const struct map *m, const struct lb_stmt *entry)
{
	return lb_job_print(entry->job, "%s%s", lb_stmt_word(entry, 1), m->behind);
}

static bool map_is_entry(const struct lb_stmt *s)
{
	return s->words.count == 2 && !lb_stmt_is(s, "default");
}

/* nginx prefers an exact name, then the longest ending, then the longest beginning, as we do. */
static void map_add_name(struct map *m, const struct lb_stmt *s, const char *name)
{
	const char *target = map_target(m, s);
	struct lb_sni_route *route = NULL;

	lb_job_spend(s->job, 4 * m->routes.count);
	for (size_t i = 0; i < m->routes.count; i++)
		if (!strcmp(((struct lb_sni_route *)m->routes.at[i])->target, target))
			route = m->routes.at[i];
	if (!route) {
		route = lb_job_new(s->job, struct lb_sni_route);
		*route = (struct lb_sni_route){.from = s, .target = target};
		lb_job_push(s->job, &m->routes, route);
	}
	lb_job_push(s->job, &route->names, name);
}

static void map_add_text(struct map *m, const struct lb_stmt *s, bool hostnames)
{
	const char *name = lb_stmt_word(s, 0), *star;

	name += name[0] == '\\';
	star = strchr(name, '*');
	if (!name[0]) {
		if (strcmp(lb_stmt_word(s, 1), lb_nginx_value(m->block, "default")))
			lb_remark_differs(s, "clients without a name now go to the default");
	} else if (!hostnames && (star || name[0] == '.')) {
		lb_remark_note(s, "%.80s is left out: without `hostnames` it is no wildcard", name);
	} else if (name[0] == '.') {
		map_add_name(m, s, name + 1);
		map_add_name(m, s, lb_job_print(s->job, "**%s", name));
	} else {
		map_add_name(m, s,
			     !star ? name
				   : lb_job_print(s->job, star == name ? "*%s" : "%s*", name));
	}
}

static void map_add_regex(struct map *m, const struct lb_stmt *s)
{
	const char *regex = lb_stmt_word(s, 0) + 1;
	struct lb_array names = {0};

	if (!lb_sni_routes_of_regex(s, regex + (regex[0] == '*'), &names)) {
		lb_remark_differs(
			s, "this entry is left out: wildcards cannot say its regular expression");
		return;
	}
	for (size_t i = 0; i < names.count; i++) {
		if (regex[0] != '*')
			lb_sni_routes_check_case(s, names.at[i]);
		lb_sni_routes_add(&m->routes, s, map_target(m, s), names.at[i],
				  (struct lb_array){0});
	}
}

static void map_read(struct map *m)
{
	bool hostnames = false;

	lb_stmt_each (s, m->block) {
		hostnames |= lb_stmt_is(s, "hostnames") && s->words.count == 1;
		if (map_is_entry(s) && lb_stmt_word(s, 0)[0] != '~')
			map_add_text(m, s, hostnames);
		else if (!map_is_entry(s) && !lb_stmt_is(s, "default|hostnames|volatile"))
			lb_remark_unknown(s);
	}
	lb_stmt_each (s, m->block)
		if (map_is_entry(s) && lb_stmt_word(s, 0)[0] == '~')
			map_add_regex(m, s);
}

static void map_write_route(struct lb_node *rule, const struct lb_stmt *server,
			    const struct lb_sni_route *route)
{
	struct lb_node *node = lb_sni_routes_write(rule, route, route->target),
		       *routes = node->parent;

	lb_nginx_upstream(node, server, route->from, route->target);
	if (lb_node_get(node, "backends"))
		return;
	lb_node_move(node, NULL);
	if (!routes->count)
		lb_node_move(routes, NULL);
}

static const struct lb_stmt *map_find(const struct lb_stmt *stream, const char *variable)
{
	lb_stmt_each (s, stream)
		if (lb_stmt_is(s, "map") && !strcmp(lb_stmt_word(s, 2), variable))
			return s;
	return NULL;
}

void lb_nginx_map(struct lb_node *rule, const struct lb_stmt *server, const struct lb_stmt *s)
{
	const char *word = lb_stmt_word(s, 1),
		   *variable = lb_job_copy(s->job, word, strcspn(word, ":"));
	struct map m = {.block = map_find(server->parent, variable),
			.behind = word + strlen(variable)};
	const struct lb_stmt *set = lb_stmt_named(server, "set", variable), *fallback;
	struct lb_sni_route others = {0};

	if (!m.block) {
		lb_nginx_upstream(rule, server, s,
				  set ? lb_job_print(s->job, "%s%s", lb_stmt_word(set, 2), m.behind)
				      : word);
		return;
	}
	if (!lb_stmt_is(m.block, "map $ssl_preread_server_name|map ${ssl_preread_server_name}"))
		lb_remark_differs(m.block, "all clients get the default: routes depend only on "
					   "$ssl_preread_server_name");
	else if (!lb_nginx_is_on(server, "ssl_preread"))
		lb_remark_note(
			s, "all clients get the default of the map, because `ssl_preread` is off");
	else
		map_read(&m);
	lb_sni_routes_fit(&m.routes);
	for (size_t i = 0; i < m.routes.count; i++)
		map_write_route(rule, server, m.routes.at[i]);
	fallback = lb_stmt_find(m.block, "default");
	if (lb_node_get(rule, "sni"))
		lb_nginx_set_time(rule, "timeouts.handshake_ms", server, "preread_timeout",
				  30 * LB_SECOND);
	if (!lb_stmt_word(fallback, 1)[0])
		return;
	if (!lb_node_get(rule, "sni")) {
		lb_nginx_upstream(rule, server, fallback, map_target(&m, fallback));
		return;
	}
	others = (struct lb_sni_route){.from = fallback, .target = map_target(&m, fallback)};
	lb_job_push(s->job, &others.names, "*");
	map_write_route(rule, server, &others);
	lb_node_word(rule, "without_tls", "forward");
}
