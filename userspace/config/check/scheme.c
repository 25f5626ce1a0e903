/* SPDX-License-Identifier: MIT */
/* See check/scheme.h. The structs do not keep the scheme, so the check reads the tree. */
#include "config/check/scheme.h"

#include <string.h>

#include "config/schema/schema.h"

#define KEY_BYTES 96

struct check {
	const char *protocol;
	struct lb_config_notices *notices;
};

/* Checks the list <key> of <home>, which is at <path>. */
static void scheme_check_list(const struct check *c, const struct lb_yaml_node *home,
			      const char *path, const char *key)
{
	const struct lb_yaml_node *list = lb_yaml_get(home, key), *entry;

	for (size_t i = 0; (entry = lb_yaml_at(list, i)); i++) {
		const struct lb_yaml_node *service = lb_yaml_get(entry, "service");
		const struct lb_yaml_node *at = service ? service : lb_yaml_get(entry, "addr");
		char item[2 * KEY_BYTES];
		const char *scheme;

		at = at ? at : entry;
		scheme = at->kind == LB_YAML_SCALAR ? lb_schema_scheme_of(at->text) : NULL;
		if (!scheme)
			continue;
		snprintf(item, sizeof(item), "%s.%s[%zu]", path, key, i);
		if (service)
			lb_config_notices_add(
				c->notices, LB_CONFIG_ERROR, at->line, at->column, item,
				"a service is NAMESPACE/NAME:PORT; remove %s://", scheme);
		else if (strcmp(scheme, c->protocol) != 0)
			lb_config_notices_add(c->notices, LB_CONFIG_ERROR, at->line, at->column,
					      item,
					      "begins with %s://, but the rule's protocol is %s; "
					      "write protocol: %s, or remove %s://",
					      scheme, c->protocol, scheme, scheme);
	}
}

void lb_config_check_scheme(const struct lb_rule_config *rule, size_t index,
			    const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	const struct check c = {lb_config_is_udp(rule) ? "udp" : "tcp", notices};
	const struct lb_yaml_node *routes = lb_yaml_get(node, lb_config_routes_key(rule));
	char path[KEY_BYTES];

	snprintf(path, sizeof(path), "rules[%zu]", index);
	scheme_check_list(&c, node, path, "listen");
	scheme_check_list(&c, node, path, "backends");
	for (size_t i = 0; i < rule->sni_count; i++) {
		snprintf(path, sizeof(path), "rules[%zu].%s[%zu]", index,
			 lb_config_routes_key(rule), i);
		scheme_check_list(&c, lb_yaml_at(routes, i), path, "backends");
	}
}
