/* SPDX-License-Identifier: MIT */
/* Checks `listen_via`, whose program knows a listener by one address and one port (lb/via.h). */
#include "config/check/check.h"
#include "config/listen.h"

/* Returns what rule->listen_on[i] would have to be instead; NULL: it is fine. */
static const char *via_needs(const struct lb_rule_config *rule, size_t i)
{
	const struct lb_addr *addr = &rule->listen_on[i].addr;

	if (lb_addr_is_any(addr))
		return "single addresses";
	if (addr->sa.sa_family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&addr->in6.sin6_addr))
		return "addresses that are not link-local";
	return lb_config_listen_is_wide(rule, i) ? "a rule with at most 1024 ports" : NULL;
}

void lb_config_check_via(const struct lb_rule_config *rule, size_t index,
			 const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	const struct lb_yaml_node *where = lb_yaml_get(node, "listen_via");
	char key[48], text[LB_LISTEN_STR_MAX];

	for (size_t i = 0; where && i < rule->listen_on_count; i++) {
		const char *needs = via_needs(rule, i);

		if (!needs)
			continue;
		(void)snprintf(key, sizeof(key), "rules[%zu].listen_via", index);
		lb_config_notices_add(notices, LB_CONFIG_ERROR, where->line, where->column, key,
				      "needs %s, but `listen` has %s", needs,
				      lb_config_listen_format(&rule->listen_on[i], text));
		return;
	}
}
