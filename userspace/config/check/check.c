/* SPDX-License-Identifier: MIT */
/*
 * Checks whether keys that are valid on their own make sense together. Other checks have files of
 * their own: listen addresses and loops in check/addresses.c, SNI routes in
 * check/routes.c, backends that are listed twice in check/backends.c. These checks must never
 * ask the machine they run on: the result depends on the file alone.
 */
#include "config/check/check.h"

#include <string.h>

#include "base/cleanup.h"
#include "base/name_index.h"
#include "config/portless.h"
#include "config/sni_route_parts.h"

#define KEY_BYTES 96
/* Most pairs of an allowed and a denied prefix that are compared for one rule. */
#define PREFIX_PAIRS_MAX 65536u

struct check {
	const struct lb_config *config;
	const struct lb_yaml_node *root;
	struct lb_config_notices *notices;
};

/* A rule, or an SNI route with settings: its index in `rules`, and its node in the tree. */
struct rule_in_file {
	const struct lb_rule_config *config;
	size_t index;
	const struct lb_yaml_node *node;
};

/*
 * Reports a problem with <key> of the rule, or with <block>.<key> when <block> is given. The
 * message points to the innermost of rule, block and key that is in the file.
 */
static void check_complain(struct check *c, enum lb_config_severity severity,
			   struct rule_in_file rule, const char *block, const char *key,
			   const char *text)
{
	const struct lb_yaml_node *where = rule.node, *home = rule.node, *found;
	char path[KEY_BYTES];

	snprintf(path, sizeof(path), "rules[%zu].%s%s%s", rule.index, block ? block : "",
		 block ? "." : "", key);
	if (block) {
		found = lb_yaml_get_key(home, block);
		where = found ? found : where;
		home = lb_yaml_get(home, block);
	}
	found = lb_yaml_get_key(home, key);
	where = found ? found : where;
	lb_config_notices_add(c->notices, severity, where->line, where->column, path, "%s", text);
}

/* <names> has the rules before this one. */
static void check_name(struct check *c, struct lb_name_index *names, struct rule_in_file rule)
{
	if (lb_name_index_add(names, NULL, rule.config->name, rule.config) != rule.config)
		check_complain(
			c, LB_CONFIG_ERROR, rule, NULL, "name",
			"another rule has this name; logs and metrics could not tell them apart");
}

static void check_backends(struct check *c, struct rule_in_file rule)
{
	const struct lb_rule_config *config = rule.config;
	size_t draining = 0;

	for (size_t i = 0; i < config->backends_count; i++)
		draining += config->backends[i].drain;
	if (!config->of && !config->backends_count && !config->sni_count &&
	    !lb_yaml_get(rule.node, "backends"))
		check_complain(c, LB_CONFIG_ERROR, rule, NULL, "backends",
			       "missing; expected a list");
	else if (draining && draining == config->backends_count)
		check_complain(c, LB_CONFIG_WARNING, rule, NULL, "backends",
			       "every backend is draining, so no client will be served unless "
			       "`lbctl set` makes one ready");
	lb_config_check_backends(config, rule.index, rule.node, c->notices);
}

/* Whether SRV records tell the servers of a backend that has no `tls_name`. */
static bool check_has_service_without_name(const struct lb_rule_config *rule)
{
	for (size_t i = 0; i < rule->backends_count; i++)
		if (lb_config_is_srv(rule->backends[i].host, rule->backends[i].port) &&
		    !rule->backends[i].tls_name)
			return true;
	return false;
}

/* Reports keys of a rule's blocks that lack another key, or contradict one. */
static void check_blocks(struct check *c, struct rule_in_file rule)
{
	static const char alone[] = "true, and this node is in no cluster (cluster.enabled)";
	const struct lb_rule_config *r = rule.config;
	const struct lb_tls_config *tls = &r->tls;
	const struct lb_backend_tls_config *backend = &r->backend_tls;
	const struct lb_health_check_config *health = &r->health_check;
	const bool cluster = c->config->cluster.enabled;
	const struct {
		bool holds;
		const char *block, *key, *text;
	} errors[] = {
		{tls->enabled && tls->key && !tls->cert, "tls", "key",
		 "needs cert, which is missing"},
		{tls->enabled && !tls->key && !tls->cert && !tls->certificates_count, "tls", "cert",
		 "missing; tls needs cert or certificates"},
		{tls->enabled && tls->ocsp && !tls->cert, "tls", "ocsp",
		 "needs cert, which is missing"},
		{tls->enabled && tls->share_tickets && (!cluster || !c->config->cluster.key_file),
		 "tls", "share_tickets",
		 "needs a cluster with a key_file: the keys of tickets are derived from it"},
		{backend->enabled && backend->client_key && !backend->client_cert, "backend_tls",
		 "client_key", "needs client_cert, which is missing"},
		{tls->enabled && tls->client_crl && !tls->client_ca, "tls", "client_crl",
		 "needs client_ca, which is missing"},
		{tls->enabled && tls->client_auth == LB_CLIENT_AUTH_OPTIONAL && !tls->client_ca,
		 "tls", "client_auth", "needs client_ca, which is missing"},
		{backend->enabled && backend->crl && !backend->ca, "backend_tls", "crl",
		 "needs ca, which is missing"},
		{backend->enabled && !backend->ignore_verify && backend->verify_name &&
			 !backend->name && check_has_service_without_name(r),
		 "backend_tls", "name",
		 "missing; certificates cannot be verified against an SRV name"},
		{health->enabled && health->path[0] != '/' && strcmp(health->path, "*") != 0,
		 "health_check", "path", "expected a path that starts with /"},
		{health->enabled && health->share && !cluster, "health_check", "share",
		 "needs a cluster"},
		{health->enabled && health->send.data && health->send_hex.data, "health_check",
		 "send_hex", "send is given, too; only one of them can be sent"},
		{health->enabled && health->expect.data && health->expect_hex.data, "health_check",
		 "expect_hex", "expect is given, too; only one of them can be expected"},
		/* This node alone would admit as much as all nodes together may. */
		{r->rate_limit.enabled && r->rate_limit.cluster && !cluster, "rate_limit",
		 "cluster", alone},
		{r->connection_limits.cluster && !cluster, "connection_limits", "cluster", alone},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(errors); i++)
		if (errors[i].holds)
			check_complain(c, LB_CONFIG_ERROR, rule, errors[i].block, errors[i].key,
				       errors[i].text);
	if (backend->enabled && backend->ignore_verify)
		check_complain(c, LB_CONFIG_WARNING, rule, "backend_tls", "ignore_verify",
			       "an attacker on the way to a backend can read and change the data");
}

static bool check_is_denied(const struct lb_rule_config *config, const struct lb_prefix *clients)
{
	for (size_t i = 0; i < config->deny_list_count; i++) {
		if (lb_prefix_contains(&config->deny_list[i], clients))
			return true;
	}
	return false;
}

/* Whether clients of the address family <family> can connect to the rule. */
static bool check_listens_to(const struct lb_rule_config *config, uint8_t family)
{
	for (size_t i = 0; i < config->addresses_count; i++) {
		if (config->addresses[i].sa.sa_family == family)
			return true;
	}
	return false;
}

static bool check_denies_all_families(const struct lb_rule_config *config)
{
	const struct lb_prefix v4 = {.family = AF_INET}, v6 = {.family = AF_INET6};

	return (!check_listens_to(config, AF_INET) || check_is_denied(config, &v4)) &&
	       (!check_listens_to(config, AF_INET6) || check_is_denied(config, &v6));
}

/*
 * Reports a rule that refuses every client, because each allowed prefix is inside one denied
 * prefix. Many small denied prefixes can add up to the same effect. That is hardly a typing error,
 * so it is not searched for. Nor is it in very long lists.
 */
static void check_access_lists(struct check *c, struct rule_in_file rule)
{
	const struct lb_rule_config *config = &c->config->rules[rule.index];
	bool ipv4 = check_listens_to(config, AF_INET), ipv6 = check_listens_to(config, AF_INET6);
	size_t possible = 0;

	if (!config->allow_list_count && check_denies_all_families(config))
		check_complain(c, LB_CONFIG_WARNING, rule, NULL, "deny_list",
			       "refuses every client");
	for (size_t i = 0; i < config->allow_list_count; i++) {
		if (!(config->allow_list[i].family == AF_INET ? ipv4 : ipv6))
			continue;
		if (possible++ * config->deny_list_count > PREFIX_PAIRS_MAX ||
		    !check_is_denied(config, &config->allow_list[i]))
			return;
	}
	if (!config->allow_list_count)
		return;
	if (possible)
		check_complain(c, LB_CONFIG_WARNING, rule, NULL, "deny_list",
			       "refuses every client");
	else
		check_complain(
			c, LB_CONFIG_WARNING, rule, NULL, "allow_list",
			"names no client of the listener's address family, so no client is served");
}

/* Checks the range of local ports in the top-level block <name>. */
static void check_ports(struct check *c, const char *name, unsigned int min, unsigned int max)
{
	const struct lb_yaml_node *block = lb_yaml_get(c->root, name);
	const struct lb_yaml_node *where;
	char path[KEY_BYTES];

	if (min <= max)
		return;
	where = lb_yaml_get_key(block, "port_max");
	if (!where)
		where = lb_yaml_get_key(block, "port_min");
	snprintf(path, sizeof(path), "%s.port_max", name);
	lb_config_notices_add(c->notices, LB_CONFIG_ERROR, where->line, where->column, path,
			      "is below port_min (%u > %u)", min, max);
}

static void check_page(struct check *c)
{
	const struct lb_yaml_node *where = lb_yaml_get_key(lb_yaml_get(c->root, "admin"), "page");
	char addr[LB_ADDR_STR_MAX];

	if (!c->config->admin.page)
		return;
	if (!c->config->metrics_enabled)
		lb_config_notices_add(c->notices, LB_CONFIG_ERROR, where->line, where->column,
				      "admin.page", "is at the address of metrics, which is off");
	else if (!lb_addr_is_loopback(&c->config->metrics_addr))
		lb_config_notices_add(
			c->notices, LB_CONFIG_WARNING, where->line, where->column, "admin.page",
			"has no password, so everyone who can reach %s sees the dashboard",
			lb_addr_format(&c->config->metrics_addr, addr));
}

/* The checks that an SNI route with settings needs too. <arg> is the struct check of the file. */
static void check_part(void *arg, struct lb_rule_config *part, size_t index,
		       const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	const struct rule_in_file rule = {part, index, node};
	struct check c = *(const struct check *)arg;

	c.notices = notices;
	check_backends(&c, rule);
	check_blocks(&c, rule);
	lb_config_check_probe(part, index, node, notices);
	lb_config_check_effect(part, index, node, notices);
	lb_config_check_source(part, index, node, notices);
	lb_config_check_cluster_sources(c.config, part, index, node, notices);
	lb_config_check_unix(c.config, part, index, node, notices);
}

int lb_config_check(const struct lb_config *config, const struct lb_yaml_node *root,
		    struct lb_config_notices *notices)
{
	struct check c = {.config = config, .root = root, .notices = notices};
	LB_AUTO(lb_name_index_fini) struct lb_name_index names = {0};
	int err = lb_name_index_init(&names, config->rules_count);

	if (err)
		return err;
	for (size_t i = 0; i < config->rules_count; i++) {
		struct rule_in_file rule = {&config->rules[i], i,
					    lb_yaml_at(lb_yaml_get(root, "rules"), i)};

		check_name(&c, &names, rule);
		if (rule.config->is_skipped)
			continue;
		check_access_lists(&c, rule);
		lb_config_check_via(rule.config, i, rule.node, notices);
		lb_config_each_part(&config->rules[i], i, rule.node, notices, check_part, &c);
	}
	lb_config_check_cluster(config, root, notices);
	check_ports(&c, "graft", config->graft.port_min, config->graft.port_max);
	check_ports(&c, "udp", config->udp.port_min, config->udp.port_max);
	check_page(&c);
	lb_config_check_health_ports(config, root, notices);
	lb_config_check_ranges(config, root, notices);
	err = lb_config_check_routes(config, root, notices);
	err = err ? err : lb_config_check_affinity(config, root, notices);
	return err ? err : lb_config_check_addresses(config, root, notices);
}
