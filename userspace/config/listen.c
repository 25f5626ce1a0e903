/* SPDX-License-Identifier: MIT */
/* See config/listen.h. */
#include "config/listen.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

const char *lb_config_listen_format(const struct lb_listen_config *l, char buf[LB_LISTEN_STR_MAX])
{
	size_t len = strlen(lb_addr_format(&l->addr, buf));

	if (l->port_max != lb_addr_port(&l->addr))
		(void)snprintf(buf + len, LB_LISTEN_STR_MAX - len, "-%u", l->port_max);
	return buf;
}

static size_t listen_count_ports(const struct lb_listen_config *l)
{
	return l->port_max - lb_addr_port(&l->addr) + 1u;
}

bool lb_config_listen_has(const struct lb_listen_config *l, const struct lb_addr *addr)
{
	struct lb_addr at_first = *addr;

	if (lb_addr_port(addr) < lb_addr_port(&l->addr) || lb_addr_port(addr) > l->port_max)
		return false;
	lb_addr_set_port(&at_first, lb_addr_port(&l->addr));
	return lb_addr_overlap(&l->addr, &at_first);
}

bool lb_config_serves_address(const struct lb_rule_config *rule, const struct lb_addr *addr)
{
	for (size_t i = 0; i < rule->listen_on_count; i++)
		if (lb_config_listen_has(&rule->listen_on[i], addr))
			return true;
	return false;
}

bool lb_config_needs_port(const struct lb_config *config, const struct lb_rule_config *rule,
			  const struct lb_addr *addr)
{
	if (lb_config_is_udp(rule))
		return config->cluster.enabled && lb_addr_overlap(addr, &config->cluster.bind_addr);
	for (size_t p = 0; p < config->health_ports_count; p++)
		for (size_t i = 0; i < config->health_ports[p].listen_count; i++)
			if (lb_addr_overlap(addr, &config->health_ports[p].listen[i]))
				return true;
	return config->metrics_enabled && lb_addr_overlap(addr, &config->metrics_addr);
}

bool lb_config_listen_clashes(const struct lb_rule_config *rule, const struct lb_addr *addr,
			      const struct lb_addr *own)
{
	return rule->listen_via.port ? lb_addr_equal(addr, own) : lb_addr_overlap(addr, own);
}

static size_t listen_count(const struct lb_rule_config *rule)
{
	size_t n = 0;

	for (size_t i = 0; i < rule->listen_on_count; i++)
		n += listen_count_ports(&rule->listen_on[i]);
	return n;
}

bool lb_config_listens_wide(const struct lb_rule_config *rule)
{
	return listen_count(rule) > LB_LISTEN_RULE_MAX;
}

bool lb_config_listen_is_wide(const struct lb_rule_config *rule, size_t i)
{
	return listen_count_ports(&rule->listen_on[i]) > 1 && lb_config_listens_wide(rule);
}

const struct lb_listen_config *lb_config_wide_at(const struct lb_rule_config *rule,
						 const struct lb_addr *addr)
{
	for (size_t i = 0; i < rule->listen_on_count; i++)
		if (lb_addr_equal(&rule->listen_on[i].addr, addr))
			return lb_config_listen_is_wide(rule, i) ? &rule->listen_on[i] : NULL;
	return NULL;
}

const struct lb_yaml_node *lb_config_listen_node(const struct lb_yaml_node *rules, size_t rule)
{
	return lb_yaml_get(lb_yaml_at(rules, rule), "listen") ?: rules;
}

static void listen_complain(struct lb_config_notices *notices, const struct lb_yaml_node *rules,
			    size_t rule, size_t found)
{
	const struct lb_yaml_node *where = lb_config_listen_node(rules, rule);
	char key[48];

	(void)snprintf(key, sizeof(key), "rules[%zu].listen", rule);
	lb_config_notices_add(
		notices, LB_CONFIG_ERROR, where->line, where->column, key,
		"%zu addresses, with each port of a range counted: all rules together "
		"may have at most %u",
		found, LB_LISTEN_ALL_MAX);
}

static int listen_write_text(struct lb_rule_config *rule)
{
	char text[LB_LISTEN_STR_MAX];
	size_t size = 0;
	FILE *out = open_memstream(&rule->listen_text, &size);

	if (!out)
		return -ENOMEM;
	for (size_t i = 0; i < rule->listen_on_count; i++)
		fprintf(out, "%s%s", i ? ", " : "",
			lb_config_listen_format(&rule->listen_on[i], text));
	return fclose(out) || !rule->listen_text ? -ENOMEM : 0;
}

static int listen_expand(struct lb_rule_config *rule, size_t count)
{
	rule->addresses = calloc(count + 1, sizeof(*rule->addresses));
	if (!rule->addresses)
		return -ENOMEM;
	for (size_t i = 0; i < rule->listen_on_count; i++) {
		const struct lb_listen_config *l = &rule->listen_on[i];
		uint32_t last = lb_config_listens_wide(rule) ? lb_addr_port(&l->addr) : l->port_max;

		for (uint32_t port = lb_addr_port(&l->addr); port <= last; port++) {
			struct lb_addr *addr = &rule->addresses[rule->addresses_count++];

			*addr = l->addr;
			lb_addr_set_port(addr, (uint16_t)port);
		}
	}
	rule->listen = rule->addresses[0];
	return listen_write_text(rule);
}

int lb_config_listen_build(struct lb_config *config, const struct lb_yaml_node *root,
			   struct lb_config_notices *notices)
{
	const struct lb_yaml_node *rules = lb_yaml_get(root, "rules");
	size_t all = 0;

	for (size_t i = 0; i < config->rules_count; i++) {
		struct lb_rule_config *rule = &config->rules[i];
		size_t count =
			lb_config_listens_wide(rule) ? rule->listen_on_count : listen_count(rule);
		int err;

		all += count;
		if (all > LB_LISTEN_ALL_MAX) {
			listen_complain(notices, rules, i, all);
			return 0;
		}
		err = rule->is_reused ? 0 : listen_expand(rule, count);
		if (err)
			return err;
	}
	return 0;
}

void lb_config_listen_free(struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++) {
		free(config->rules[i].addresses);
		free(config->rules[i].listen_text);
	}
}
