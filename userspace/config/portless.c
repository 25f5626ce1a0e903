/* SPDX-License-Identifier: MIT */
/* See portless.h. An SNI route has the ports of its rule. */
#include "config/portless.h"

static bool portless_is_single(const struct lb_listen_config *l)
{
	return l->port_max == lb_addr_port(&l->addr);
}

bool lb_config_has_portless(const struct lb_rule_config *rule)
{
	for (size_t i = 0; i < rule->backends_count; i++)
		if (lb_config_is_portless(&rule->backends[i]))
			return true;
	return false;
}

bool lb_config_has_port(const struct lb_rule_config *rule, uint16_t port)
{
	if (rule->of)
		rule = rule->of;
	for (size_t i = 0; i < rule->listen_on_count; i++)
		if (port >= lb_addr_port(&rule->listen_on[i].addr) &&
		    port <= rule->listen_on[i].port_max)
			return true;
	return false;
}

bool lb_config_may_be_closed(const struct lb_rule_config *rule, const struct lb_addr *server,
			     uint16_t port)
{
	if (lb_addr_port(server) || !lb_addr_len(server))
		return false;
	if (rule->of)
		rule = rule->of;
	for (size_t i = 0; i < rule->listen_on_count; i++)
		if (portless_is_single(&rule->listen_on[i]) && rule->listen_on[i].port_max == port)
			return false;
	return true;
}

uint16_t lb_config_main_port(const struct lb_rule_config *rule)
{
	if (rule->of)
		rule = rule->of;
	for (size_t i = 0; i < rule->listen_on_count; i++)
		if (portless_is_single(&rule->listen_on[i]))
			return lb_addr_port(&rule->listen_on[i].addr);
	return rule->health_check.port ? (uint16_t)rule->health_check.port
				       : lb_addr_port(&rule->listen);
}
