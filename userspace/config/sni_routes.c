/* SPDX-License-Identifier: MIT */
/*
 * Decides what an SNI route inherits from its rule: all settings for backends and flows. Access
 * lists and limits for clients stay with the rule, because clients would otherwise be counted
 * twice. An entry of lb_config.sni_routes owns only its name.
 */
#include "config/sni_routes.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "config/inherit.h"

/* Copies the members that struct lb_sni_config and struct lb_rule_config both have as settings. */
#define COPY_SETTINGS(to, from)                                                    \
	do {                                                                       \
		(to)->resolve = (from)->resolve;                                   \
		(to)->balance = (from)->balance;                                   \
		(to)->hash_by = (from)->hash_by;                                   \
		(to)->sticky = (from)->sticky;                                     \
		(to)->timeouts = (from)->timeouts;                                 \
		(to)->retries = (from)->retries;                                   \
		(to)->redispatch = (from)->redispatch;                             \
		(to)->affinity_retries = (from)->affinity_retries;                 \
		(to)->affinity_waits = (from)->affinity_waits;                     \
		(to)->queue = (from)->queue;                                       \
		(to)->backend_connection_limit = (from)->backend_connection_limit; \
		(to)->source = (from)->source;                                     \
		(to)->source_count = (from)->source_count;                         \
		(to)->source_client = (from)->source_client;                       \
		(to)->proxy_protocol = (from)->proxy_protocol;                     \
		(to)->health_check = (from)->health_check;                         \
		(to)->passive_health = (from)->passive_health;                     \
		(to)->backups = (from)->backups;                                   \
		(to)->on_down = (from)->on_down;                                   \
		(to)->on_up = (from)->on_up;                                       \
	} while (0)

const char *lb_config_sni_route_name(const struct lb_sni_config *route)
{
	/* A route without both is refused, after checks that name it. */
	return route->name ? route->name : route->when.names_count ? route->when.names[0] : "";
}

const struct lb_rule_config *lb_config_all_at(const struct lb_config *config, size_t i)
{
	return i < config->rules_count ? &config->rules[i]
				       : &config->sni_routes[i - config->rules_count];
}

const struct lb_rule_config *lb_config_find(const struct lb_config *config, const char *name)
{
	for (size_t i = 0; i < lb_config_all_count(config); i++)
		if (!strcmp(lb_config_all_at(config, i)->name, name))
			return lb_config_all_at(config, i);
	return NULL;
}

char *lb_config_sni_route_title(const struct lb_rule_config *rule, const struct lb_sni_config *sni)
{
	char *text = NULL;

	return asprintf(&text, "%s/%s", rule->name, lb_config_sni_route_name(sni)) < 0 ? NULL
										       : text;
}

/* The name that health checks ask a server of the route for. */
static const char *routes_server_name_of(const struct lb_sni_config *sni)
{
	for (size_t i = 0; i <= sni->match_count; i++) {
		const struct lb_route_match *m = lb_route_match_at(sni, i);

		for (size_t j = 0; j < m->names_count; j++)
			if (m->names[j] && !strchr(m->names[j], '*')) /* NULL: it was refused */
				return m->names[j];
	}
	return NULL;
}

static bool routes_takes_only_tls(const struct lb_sni_config *sni)
{
	bool all = sni->match_count;

	for (size_t i = 0; i < sni->match_count; i++)
		all = all && lb_match_needs_hello(&sni->match[i]);
	return all || lb_match_needs_hello(&sni->when);
}

void lb_config_sni_route_as_rule(struct lb_rule_config *ret, const struct lb_rule_config *rule,
				 const struct lb_sni_config *sni)
{
	*ret = *rule;
	if (sni->has_settings)
		COPY_SETTINGS(ret, sni);
	if (sni->has_tls)
		ret->tls = sni->tls;
	if (sni->has_backend_tls)
		ret->backend_tls = sni->backend_tls;
	ret->shares_tls = !sni->has_tls;
	ret->shares_backend_tls = !sni->has_backend_tls;
	ret->takes_only_tls = routes_takes_only_tls(sni);
	ret->of = rule;
	ret->server_name = ret->tls.enabled ? NULL : routes_server_name_of(sni);
	ret->backends = sni->backends;
	ret->backends_count = sni->backends_count;
	ret->sni = NULL;
	ret->sni_count = 0;
	ret->allow_list = ret->deny_list = NULL;
	ret->allow_list_count = ret->deny_list_count = 0;
	ret->allow_list_file = ret->deny_list_file = NULL;
	ret->allow_file = ret->deny_file = (struct lb_prefixes){0};
}

void lb_config_sni_route_keep(struct lb_sni_config *sni, const struct lb_rule_config *part)
{
	COPY_SETTINGS(sni, part);
	if (sni->has_tls)
		sni->tls = part->tls;
	if (sni->has_backend_tls)
		sni->backend_tls = part->backend_tls;
}

bool lb_config_route_terminates(const struct lb_rule_config *rule,
				const struct lb_sni_config *route)
{
	return route->has_tls ? route->tls.enabled : rule->tls.enabled;
}

bool lb_config_routes_add_tls(const struct lb_rule_config *rule)
{
	for (size_t i = 0; i < rule->sni_count; i++)
		if ((rule->sni[i].has_tls && rule->sni[i].tls.enabled) ||
		    (rule->sni[i].has_backend_tls && rule->sni[i].backend_tls.enabled))
			return true;
	return false;
}

/* --- settings --------------------------------------------------------------------------------- */

/* About how much memory the values of <tree> take. */
static size_t routes_measure(const struct lb_yaml_node *tree)
{
	size_t bytes = tree->kind == LB_YAML_SCALAR ? strlen(tree->text) : 0;

	for (size_t i = 0; i < tree->count; i++)
		bytes += routes_measure(tree->items[i]);
	return bytes;
}

/*
 * Reads <key> of a route from the mapping <merged> into <part>, in place of what the route has read
 * of its own. Returns the size of the value.
 */
static size_t routes_read_key(struct lb_sni_config *sni, struct lb_rule_config *part,
			      const struct lb_schema_key *key, const struct lb_yaml_node *merged,
			      struct lb_config_notices *notices)
{
	const struct lb_schema_block own = {.keys = key, .count = 1};
	const struct lb_schema_block row = {.keys = lb_schema_find(&lb_schema_rule, key->name),
					    .count = 1};
	struct lb_yaml_node one = *merged;

	one.count = 0;
	for (size_t i = 0; i < merged->count; i++) {
		if (strcmp(merged->keys[i]->text, key->name) != 0)
			continue;
		one.keys = &merged->keys[i];
		one.items = &merged->items[i];
		one.count = 1;
	}
	lb_schema_free(&own, sni);
	if (lb_schema_read(&row, &one, part, notices))
		notices->out_of_memory = true;
	return routes_measure(&one);
}

/*
 * Both the rule and the route have been read before, with their messages. Only one error is new: a
 * key without a value, in a block that the route turns on.
 */
static void routes_report(const struct lb_config_notices *said, const char *path,
			  struct lb_config_notices *notices)
{
	for (size_t i = 0; i < said->count; i++) {
		const struct lb_config_notice *n = &said->items[i];
		char key[256];

		snprintf(key, sizeof(key), "%s.%s", path, n->key ? n->key : "");
		if (n->severity == LB_CONFIG_ERROR)
			lb_config_notices_add(notices, n->severity, n->line, n->column, key, "%s",
					      n->text);
	}
	notices->out_of_memory |= said->out_of_memory;
}

/*
 * Gives settings to a route that differs from its rule in TLS. That may also be so without a key:
 * where only the route is known to pass TLS through, its health checks have other defaults.
 */
static void routes_note_settings(const struct lb_rule_config *rule, struct lb_sni_config *sni)
{
	if (sni->has_tls || sni->has_backend_tls)
		sni->has_settings = true;
	if (rule->health_check.enabled && !rule->tls.enabled && lb_config_routes_by_order(rule) &&
	    routes_takes_only_tls(sni))
		sni->has_settings = true;
}

/* Reads the settings of a route from <merged>. Returns their size. */
static size_t routes_read_settings(const struct lb_rule_config *rule, struct lb_sni_config *sni,
				   const struct lb_yaml_node *merged,
				   struct lb_config_notices *said)
{
	struct lb_rule_config part = {};
	size_t bytes = 0;

	for (size_t k = 0; k < lb_schema_sni_route.count; k++) {
		const struct lb_schema_key *key = &lb_schema_sni_route.keys[k];

		if (lb_schema_is_inherited(key) && !lb_schema_is_unused(key, sni))
			bytes += routes_read_key(sni, &part, key, merged, said);
	}
	part.timeouts.handshake_ms = rule->timeouts.handshake_ms;
	part.timeouts.inspect_ms = rule->timeouts.inspect_ms;
	lb_config_sni_route_keep(sni, &part);
	/*
	 * A route that turns its rule's termination off passes clients through, so nothing is to be
	 * encrypted again. Its block `backend_tls` has the defaults, and is off.
	 */
	if (rule->tls.enabled && rule->backend_tls.enabled && sni->has_tls && !sni->tls.enabled)
		sni->has_backend_tls = true;
	return bytes;
}

void lb_config_sni_routes_inherit(struct lb_rule_config *rule, size_t index,
				  const struct lb_yaml_node *node, size_t *bytes,
				  struct lb_config_notices *notices)
{
	for (size_t i = 0; i < rule->sni_count && *bytes <= LB_YAML_TEXT_MAX; i++) {
		LB_AUTO(lb_config_notices_fini) struct lb_config_notices said = {0};
		LB_AUTO(lb_yaml_free) struct lb_yaml *space = NULL;
		const struct lb_yaml_node *merged = lb_inherit_route(&space, rule, node, i);
		const char *list = lb_config_routes_key(rule);
		char path[64];

		notices->out_of_memory |= !merged;
		if (!merged)
			break;
		snprintf(path, sizeof(path), "rules[%zu].%s[%zu]", index, list, i);
		lb_inherit_warn(lb_yaml_at(lb_yaml_get(node, list), i), merged, path, notices);
		routes_note_settings(rule, &rule->sni[i]);
		if (!rule->sni[i].has_settings)
			continue;
		*bytes += routes_read_settings(rule, &rule->sni[i], merged, &said);
		routes_report(&said, path, notices);
		if (*bytes > LB_YAML_TEXT_MAX)
			lb_config_notices_add(notices, LB_CONFIG_ERROR, merged->line,
					      merged->column, NULL,
					      "too large: the routes inherit more than %u bytes",
					      LB_YAML_TEXT_MAX);
	}
}

/* --- lb_config.sni_routes --------------------------------------------------------------------- */

/* A route has the paths of its rule, as far as its own TLS does not say otherwise. */
static void routes_find_obstacles(struct lb_rule_config *route, const struct lb_rule_config *rule)
{
	struct lb_rule_config like = *rule;

	if (route->shares_tls && route->shares_backend_tls)
		return;
	like.tls = route->tls;
	like.backend_tls = route->backend_tls;
	like.sni_count = 1; /* one route keeps a rule off the same paths as many */
	memset(route->obstacle, 0, sizeof(route->obstacle));
	lb_schema_find_obstacles(&lb_schema_rule, &like, route->obstacle);
}

static int routes_derive(struct lb_rule_config *route, const struct lb_rule_config *rule,
			 const struct lb_sni_config *sni)
{
	lb_config_sni_route_as_rule(route, rule, sni);
	routes_find_obstacles(route, rule);
	route->listen = (struct lb_addr){.sa.sa_family = AF_UNSPEC};
	route->listen_on = NULL;
	route->addresses = NULL;
	route->listen_on_count = route->addresses_count = 0;
	route->listen_text = NULL;
	route->max_connections = route->client_connection_limit = 0;
	route->shared_limits = NULL;
	route->shared_limits_count = 0;
	route->has_rule_queue = false;
	route->rate_limit = (struct lb_rate_limit_config){0};
	route->bandwidth_limit = (struct lb_bandwidth_limit_config){0};
	route->written = sni;
	route->name = lb_config_sni_route_title(rule, sni);
	return route->name ? 0 : -ENOMEM;
}

int lb_config_sni_routes_build(struct lb_config *config)
{
	size_t count = 0;
	int err = 0;

	for (size_t i = 0; i < config->rules_count; i++)
		count += config->rules[i].sni_count;
	if (!count)
		return 0;
	config->sni_routes = calloc(count, sizeof(*config->sni_routes));
	if (!config->sni_routes)
		return -ENOMEM;
	for (size_t i = 0; i < config->rules_count && !err; i++) {
		const struct lb_rule_config *rule = &config->rules[i];

		for (size_t j = 0; j < rule->sni_count && !err; j++)
			err = routes_derive(&config->sni_routes[config->sni_routes_count++], rule,
					    &rule->sni[j]);
	}
	return err;
}

void lb_config_sni_routes_free(struct lb_config *config)
{
	for (size_t i = 0; i < config->sni_routes_count; i++)
		free(config->sni_routes[i].name);
	free(config->sni_routes);
	config->sni_routes = NULL;
	config->sni_routes_count = 0;
}
