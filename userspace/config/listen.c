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

static size_t listen_count(const struct lb_rule_config *rule)
{
	size_t n = 0;

	for (size_t i = 0; i < rule->listen_on_count; i++)
		n += listen_count_ports(&rule->listen_on[i]);
	return n;
}

static void listen_complain(struct lb_config_notices *notices, const struct lb_yaml_node *rules,
			    size_t rule, size_t found, size_t most, const char *whose)
{
	const struct lb_yaml_node *where = lb_yaml_get(lb_yaml_at(rules, rule), "listen");
	char key[48];

	(void)snprintf(key, sizeof(key), "rules[%zu].listen", rule);
	lb_config_notices_add(notices, LB_CONFIG_ERROR, where ? where->line : 0,
			      where ? where->column : 0, key,
			      "%zu addresses, with each port of a range counted: %s may have at "
			      "most %zu",
			      found, whose, most);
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
	return fclose(out) ? -ENOMEM : 0;
}

static int listen_expand(struct lb_rule_config *rule, size_t count)
{
	rule->addresses = calloc(count + 1, sizeof(*rule->addresses));
	if (!rule->addresses)
		return -ENOMEM;
	for (size_t i = 0; i < rule->listen_on_count; i++) {
		const struct lb_listen_config *l = &rule->listen_on[i];

		for (uint32_t port = lb_addr_port(&l->addr); port <= l->port_max; port++) {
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
		size_t count = listen_count(&config->rules[i]);
		int err;

		all += count;
		if (count > LB_LISTEN_RULE_MAX) {
			listen_complain(notices, rules, i, count, LB_LISTEN_RULE_MAX, "a rule");
			return 0;
		}
		if (all > LB_LISTEN_ALL_MAX) {
			listen_complain(notices, rules, i, all, LB_LISTEN_ALL_MAX,
					"all rules together");
			return 0;
		}
		err = listen_expand(&config->rules[i], count);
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
