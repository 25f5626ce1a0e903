/* SPDX-License-Identifier: MIT */
/* Finds the keys that a backend on a unix socket cannot honour. */
#include "base/unix_addr.h"
#include "config/check/check.h"
#include "config/probe.h"
#include "config/source.h"

#define KEY_BYTES 96

struct check {
	const struct lb_config *config;
	const struct lb_rule_config *rule;
	struct lb_config_notices *notices;
};

/* Returns what is wrong with <b>, or NULL. */
static const char *unix_fault_of(const struct check *c, const struct lb_backend_config *b)
{
	const struct lb_check_target to = lb_config_check_target(c->rule, b);
	const char *admin = c->config->admin.socket;
	bool has_address = to.address.sa.sa_family != AF_UNSPEC;

	if (lb_config_is_udp(c->rule))
		return "a rule for UDP cannot have a unix socket as its backend";
	if (admin && !strcmp(b->addr + strlen(LB_UNIX_PREFIX), admin))
		return "is admin.socket, so every client could control the daemon";
	if (lb_config_source(c->rule, b).client)
		return "a unix socket cannot see the client's address with `source: client`; use "
		       "`proxy_protocol`";
	if (lb_config_is_checked(c->rule, b) &&
	    (has_address != (to.port != 0) || (c->rule->health_check.by_datagram && !to.port)))
		return "the check of a unix socket goes to that socket, or needs both `address` "
		       "and "
		       "`port`";
	return NULL;
}

static void unix_check_list(const struct check *c, const struct lb_backend_config *all,
			    size_t count, const struct lb_yaml_node *home, const char *path)
{
	for (size_t i = 0; i < count; i++) {
		const char *fault =
			lb_unix_is_meant(all[i].addr) ? unix_fault_of(c, &all[i]) : NULL;
		const struct lb_yaml_node *at;
		char key[2 * KEY_BYTES];

		if (!fault)
			continue;
		at = lb_yaml_at(lb_yaml_get(home, "backends"), i);
		snprintf(key, sizeof(key), "%s.backends[%zu]", path, i);
		lb_config_notices_add(c->notices, LB_CONFIG_ERROR, at->line, at->column, key, "%s",
				      fault);
	}
}

void lb_config_check_unix(const struct lb_config *config, const struct lb_rule_config *rule,
			  size_t index, const struct lb_yaml_node *node,
			  struct lb_config_notices *notices)
{
	const char *routes = lb_config_routes_key(rule);
	const struct check c = {config, rule, notices};
	char path[KEY_BYTES];

	snprintf(path, sizeof(path), "rules[%zu]", index);
	unix_check_list(&c, rule->backends, rule->backends_count, node, path);
	for (size_t i = 0; i < rule->sni_count; i++) {
		if (rule->sni[i].has_settings)
			continue;
		snprintf(path, sizeof(path), "rules[%zu].%s[%zu]", index, routes, i);
		unix_check_list(&c, rule->sni[i].backends, rule->sni[i].backends_count,
				lb_yaml_at(lb_yaml_get(node, routes), i), path);
	}
}
