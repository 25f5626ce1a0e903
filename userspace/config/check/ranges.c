/* SPDX-License-Identifier: MIT */
/*
 * Checks the wide ranges of ports against each other. A listener with a socket may lie inside one,
 * and keeps its clients. check/addresses.c checks each range's first port.
 */
#include "base/server_addr.h"
#include "config/check/check.h"
#include "config/listen.h"

/* Returns why <other> cannot stand beside the wide <range>; NULL: it can. */
static const char *ranges_conflict(const struct lb_listen_config *range,
				   const struct lb_listen_config *other, bool is_wide)
{
	uint16_t first = lb_addr_port(&range->addr), other_first = lb_addr_port(&other->addr);
	struct lb_addr at_first = other->addr;

	lb_addr_set_port(&at_first, first);
	if (first < other_first || first > other->port_max ||
	    !lb_addr_overlap(&range->addr, &at_first))
		return NULL;
	if (lb_addr_equal(&range->addr, &at_first))
		return is_wide && first != other_first ? "overlaps with" : NULL;
	/* The path `nat` knows a range by the client's destination address and the first port. */
	if (lb_addr_is_any(&range->addr) &&
	    (!is_wide || first != other_first || other->port_max < range->port_max))
		return "needs its first port on all addresses; move that port out of";
	return NULL;
}

/* Whether the daemon's local ports may take ports of <range> from a server on this host. */
static bool ranges_rivals_backend(const struct lb_config *config, const struct lb_rule_config *rule,
				  const struct lb_listen_config *range)
{
	struct lb_addr addr;

	if (!lb_config_is_udp(rule) || range->port_max < config->udp.port_min ||
	    lb_addr_port(&range->addr) > config->udp.port_max)
		return false;
	for (size_t i = 0; i < rule->backends_count; i++)
		if (!lb_server_addr_parse(rule->backends[i].addr, &addr) && !lb_addr_port(&addr) &&
		    lb_addr_is_loopback(&addr))
			return true;
	return false;
}

static void ranges_compare(const struct lb_config *config, size_t rule,
			   const struct lb_listen_config *range, const struct lb_yaml_node *where,
			   struct lb_config_notices *notices)
{
	char key[48], text[2][LB_LISTEN_STR_MAX];

	(void)snprintf(key, sizeof(key), "rules[%zu].listen", rule);
	if (ranges_rivals_backend(config, &config->rules[rule], range))
		lb_config_notices_add(notices, LB_CONFIG_ERROR, where->line, where->column, key,
				      "a backend on this host needs these ports: move "
				      "udp.port_min to udp.port_max out of %s",
				      lb_config_listen_format(range, text[0]));
	for (const struct lb_rule_config *other = config->rules;
	     other < config->rules + config->rules_count; other++)
		for (size_t i = 0; i < other->listen_on_count; i++) {
			const char *why = ranges_conflict(range, &other->listen_on[i],
							  lb_config_listen_is_wide(other, i));

			if (!why || other->protocol != config->rules[rule].protocol)
				continue;
			lb_config_notices_add(
				notices, LB_CONFIG_ERROR, where->line, where->column, key,
				"%s %s %s of rule %s", lb_config_listen_format(range, text[0]), why,
				lb_config_listen_format(&other->listen_on[i], text[1]),
				other->name);
			return;
		}
}

void lb_config_check_ranges(const struct lb_config *config, const struct lb_yaml_node *root,
			    struct lb_config_notices *notices)
{
	const struct lb_yaml_node *rules = lb_yaml_get(root, "rules");
	size_t count = 0;

	for (size_t r = 0; r < config->rules_count; r++)
		for (size_t i = 0; i < config->rules[r].listen_on_count; i++)
			if (lb_config_listen_is_wide(&config->rules[r], i) &&
			    ++count <= LB_LISTEN_WIDE_MAX)
				ranges_compare(config, r, &config->rules[r].listen_on[i],
					       lb_config_listen_node(rules, r), notices);
	if (count > LB_LISTEN_WIDE_MAX)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, rules->line, rules->column, "rules",
				      "%zu ranges in rules with more than %u ports: at most %u",
				      count, LB_LISTEN_RULE_MAX, LB_LISTEN_WIDE_MAX);
}
