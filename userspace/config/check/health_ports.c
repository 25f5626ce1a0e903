/* SPDX-License-Identifier: MIT */
/* Checks that the addresses of `health_ports` are free, and that their paths can be answered. */
#include "config/check/check.h"
#include "config/listen.h"

#define KEY_BYTES 96

struct check {
	const struct lb_config *config;
	struct lb_config_notices *notices;
	const struct lb_health_port_config *port;
	const struct lb_yaml_node *node; /* of <port> */
	size_t index;                    /* of <port> */
};

#define refuse(c, at, key, ...)                                                             \
	lb_config_notices_add((c)->notices, LB_CONFIG_ERROR, (at)->line, (at)->column, key, \
			      __VA_ARGS__)

static bool health_is_of_rule(const struct lb_rule_config *rule, const struct lb_addr *addr)
{
	uint16_t port = lb_addr_port(addr);

	for (size_t i = 0; i < rule->listen_on_count && !lb_config_is_udp(rule); i++) {
		struct lb_addr other = rule->listen_on[i].addr;

		if (port < lb_addr_port(&other) || port > rule->listen_on[i].port_max)
			continue;
		lb_addr_set_port(&other, port);
		if (lb_config_listen_clashes(rule, &other, addr))
			return true;
	}
	return false;
}

static bool health_is_listed_before(const struct check *c, const struct lb_addr *addr)
{
	for (const struct lb_health_port_config *p = c->config->health_ports; p <= c->port; p++)
		for (size_t i = 0; i < p->listen_count && &p->listen[i] != addr; i++)
			if (lb_addr_overlap(addr, &p->listen[i]))
				return true;
	return false;
}

static void health_check_address(const struct check *c, size_t i)
{
	const struct lb_yaml_node *at = lb_yaml_get(c->node, "listen");
	const struct lb_addr *addr = &c->port->listen[i];
	char key[KEY_BYTES], text[LB_ADDR_STR_MAX];

	snprintf(key, sizeof(key), "health_ports[%zu].listen[%zu]", c->index, i);
	lb_addr_format(addr, text);
	if (health_is_listed_before(c, addr))
		refuse(c, at, key, "%s is taken by another address of health_ports", text);
	if (c->config->metrics_enabled && lb_addr_overlap(addr, &c->config->metrics_addr))
		refuse(c, at, key, "%s is taken by admin.metrics; move one of them", text);
	for (size_t r = 0; r < c->config->rules_count; r++)
		if (health_is_of_rule(&c->config->rules[r], addr))
			refuse(c, at, key, "%s is taken by rule %s", text,
			       c->config->rules[r].name);
}

static bool health_is_route(const struct lb_rule_config *rule, const char *name)
{
	size_t size = strlen(rule->name);

	if (strncmp(name, rule->name, size) != 0 || name[size] != '/')
		return false;
	for (size_t i = 0; i < rule->sni_count; i++)
		if (!strcmp(name + size + 1, lb_config_sni_route_name(&rule->sni[i])))
			return true;
	return false;
}

/* lb_config_find() knows the routes only after the checks. */
static bool health_is_known(const struct lb_config *config, const char *name)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (!strcmp(config->rules[i].name, name) ||
		    health_is_route(&config->rules[i], name))
			return true;
	return false;
}

static void health_check_path(const struct check *c, size_t i)
{
	const struct lb_yaml_node *at = lb_yaml_at(lb_yaml_get(c->node, "paths"), i);
	const struct lb_health_path_config *path = &c->port->paths[i];
	char key[KEY_BYTES];

	snprintf(key, sizeof(key), "health_ports[%zu].paths[%zu]", c->index, i);
	if ((path->path[0] != '/' && strcmp(path->path, "*") != 0) || strchr(path->path, '?'))
		refuse(c, at, key, "expected a path such as /healthz, without a query, or \"*\"");
	if (path->metrics && (path->body.data || path->needs_count || path->status != 200))
		refuse(c, at, key, "`metrics` cannot be combined with `status`, `body` or `needs`");
	for (size_t n = 0; n < path->needs_count; n++)
		for (size_t r = 0; r < path->needs[n].rules_count; r++) {
			snprintf(key, sizeof(key), "health_ports[%zu].paths[%zu].needs[%zu]",
				 c->index, i, n);
			if (!health_is_known(c->config, path->needs[n].rules[r]))
				refuse(c, at, key, "no rule or route has the name \"%.80s\"",
				       path->needs[n].rules[r]);
		}
}

void lb_config_check_health_ports(const struct lb_config *config, const struct lb_yaml_node *root,
				  struct lb_config_notices *notices)
{
	for (size_t p = 0; p < config->health_ports_count; p++) {
		const struct check c = {config, notices, &config->health_ports[p],
					lb_yaml_at(lb_yaml_get(root, "health_ports"), p), p};
		char key[KEY_BYTES];

		snprintf(key, sizeof(key), "health_ports[%zu]", p);
		if (!c.port->paths_count == !lb_yaml_get(c.node, "greeting"))
			refuse(&c, c.node, key, "needs either `paths` or `greeting`");
		for (size_t i = 0; i < c.port->listen_count; i++)
			health_check_address(&c, i);
		for (size_t i = 0; i < c.port->paths_count; i++)
			health_check_path(&c, i);
	}
}
