/* SPDX-License-Identifier: MIT */
/* Completes the rules that the schema has read: computed defaults, and passwords. */
#include "config/rules.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/server_addr.h"
#include "base/unix_addr.h"
#include "config/probe.h"
#include "config/protocol.h"
#include "config/questions.h"
#include "config/schema/schema.h"
#include "config/sni_route_parts.h"
#include "config/sni_routes.h"
#include "config/yaml.h"

bool lb_config_has_backend(const struct lb_rule_config *rule,
			   bool (*is)(const struct lb_backend_config *b))
{
	for (size_t i = 0; i < rule->backends_count; i++)
		if (is(&rule->backends[i]))
			return true;
	for (size_t i = 0; i < rule->sni_count; i++)
		for (size_t j = 0; j < rule->sni[i].backends_count; j++)
			if (is(&rule->sni[i].backends[j]))
				return true;
	return false;
}

static bool rules_is_backup(const struct lb_backend_config *b)
{
	return b->backup;
}

bool lb_config_sticks_per_client(const struct lb_rule_config *config)
{
	const struct lb_sticky_config *sticky = &config->sticky;
	bool ipv4 = config->accept_proxy_protocol_count, ipv6 = ipv4;

	for (size_t i = 0; i < config->listen_on_count; i++) {
		ipv4 |= config->listen_on[i].addr.sa.sa_family == AF_INET;
		ipv6 |= config->listen_on[i].addr.sa.sa_family == AF_INET6;
	}
	if (ipv4 && ipv6)
		return sticky->ipv4_prefix || sticky->ipv6_prefix;
	return ipv4 ? sticky->ipv4_prefix : sticky->ipv6_prefix;
}

/*
 * The default of `on_up`. `on_down: reset` is meant to keep all clients on one server. Connections
 * to a backup must then be reset when a regular backend is back. Sticky clients stay instead,
 * unless that would defeat `backups: first`.
 */
static enum lb_on_up rules_default_on_up(const struct lb_rule_config *rule)
{
	bool first = rule->backups == LB_BACKUPS_FIRST;
	bool applies = first || lb_config_has_backend(rule, rules_is_backup);

	if (rule->sticky.enabled && !(first && lb_config_sticks_per_client(rule)))
		return LB_ON_UP_KEEP;
	return applies && rule->on_down == LB_ON_DOWN_RESET ? LB_ON_UP_RESET_BACKUPS
							    : LB_ON_UP_KEEP;
}

/*
 * Removes the dot at the end of a host name, which stands for the DNS root. Leaves "*." and ".." to
 * the checks, which refuse them.
 */
static void rules_cut_dot(char *name)
{
	size_t len = strlen(name);

	if (len > 1 && name[len - 1] == '.' && !strchr("*.", name[len - 2]))
		name[len - 1] = '\0';
}

static void rules_cut_dots(const struct lb_route_match *m)
{
	for (size_t i = 0; i < m->names_count; i++)
		rules_cut_dot(m->names[i]);
}

/* Fills in the defaults of the keys that SNI routes may have too. */
static void rules_fill_in_part(void *arg, struct lb_rule_config *part, size_t index,
			       const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	lb_config_protocol_apply(part, index, node, notices);
	if (!lb_yaml_get(node, "on_up"))
		part->on_up = rules_default_on_up(part);
	lb_config_questions_build(&part->health_check, index, node, notices);
	lb_config_probe_fill_in(part);
}

/* A file that says when flows are grafted means all of them, however far away their peers are. */
static void rules_fill_in_graft(struct lb_graft_config *graft, const struct lb_yaml_node *node)
{
	if (!lb_yaml_get(node, "max_rtt_ms") && !lb_yaml_get(node, "after_bytes") &&
	    !lb_yaml_get(node, "after_ms"))
		graft->max_rtt_ms = 4;
}

static void rules_count_unix(const struct lb_backend_config *all, size_t count, size_t tally[2])
{
	for (size_t i = 0; i < count; i++)
		tally[lb_unix_is_meant(all[i].addr)]++;
}

/* The kernel cannot select a unix socket. Flows to other backends may still move to it later. */
static void rules_note_unix(struct lb_rule_config *rule)
{
	size_t tally[2] = {0};

	rules_count_unix(rule->backends, rule->backends_count, tally);
	for (size_t i = 0; i < rule->sni_count; i++)
		rules_count_unix(rule->sni[i].backends, rule->sni[i].backends_count, tally);
	for (size_t path = LB_CARRIER_RELAY + 1; tally[true] && path < LB_CARRIER_MAX_; path++)
		if (!rule->obstacle[path] && (path == LB_CARRIER_NAT || !tally[false]))
			rule->obstacle[path] = LB_WHY_UNIX_SOCKET;
}

static bool rules_has_source(const struct lb_backend_config *b)
{
	return b->source_count || b->source_client;
}

static bool rules_has_check(const struct lb_backend_config *b)
{
	return b->has_check;
}

static void rules_parse_addresses(struct lb_backend_config *all, size_t count)
{
	for (size_t i = 0; i < count; i++)
		if (lb_server_addr_parse(all[i].addr, &all[i].numeric))
			all[i].numeric = (struct lb_addr){0};
}

/* Notes what each later reload would have to find out again. */
static void rules_summarise(struct lb_rule_config *rule)
{
	static uint64_t last_serial;

	rule->serial = __atomic_add_fetch(&last_serial, 1, __ATOMIC_RELAXED);
	rule->has_one_source = !lb_config_has_backend(rule, rules_has_source);
	rule->has_one_check = !lb_config_has_backend(rule, rules_has_check);
	rules_parse_addresses(rule->backends, rule->backends_count);
	for (size_t i = 0; i < rule->sni_count; i++)
		rules_parse_addresses(rule->sni[i].backends, rule->sni[i].backends_count);
}

/* The schema's rows name the paths for TCP. Only the daemon adds a header to datagrams. */
static void rules_find_obstacles(struct lb_rule_config *rule)
{
	lb_schema_find_obstacles(&lb_schema_rule, rule, rule->obstacle);
	rules_note_unix(rule);
	if (!lb_config_is_udp(rule) || rule->proxy_protocol == LB_PROXY_PROTOCOL_OFF)
		return;
	for (size_t path = LB_CARRIER_RELAY + 1; path < LB_CARRIER_MAX_; path++)
		rule->obstacle[path] = LB_WHY_PROXY_PROTOCOL;
}

void lb_config_rules_fill_in(struct lb_config *config, const struct lb_yaml_node *root,
			     struct lb_config_notices *notices)
{
	size_t inherited = 0;

	rules_fill_in_graft(&config->graft, lb_yaml_get(root, "graft"));
	for (size_t i = 0; i < config->rules_count; i++) {
		const struct lb_yaml_node *node = lb_yaml_at(lb_yaml_get(root, "rules"), i);
		struct lb_rule_config *rule = &config->rules[i];
		const size_t errors = notices->errors, before = inherited;

		if (rule->is_reused)
			continue;
		if (!lb_yaml_get(node, "acceleration"))
			rule->acceleration = config->acceleration;
		lb_config_sni_routes_inherit(rule, i, node, &inherited, notices);
		rule->inherited_bytes = inherited - before;
		if (notices->errors > errors || notices->out_of_memory)
			return;
		/* A UDP rule cannot have SNI routes, which is all there is to say about them. */
		if (lb_config_is_udp(rule))
			rules_fill_in_part(NULL, rule, i, node, notices);
		else
			lb_config_each_part(rule, i, node, notices, rules_fill_in_part, NULL);
		if (rule->rate_limit.enabled && !rule->rate_limit.burst)
			rule->rate_limit.burst = rule->rate_limit.connections_per_second;
		if (rule->rate_limit.enabled && !rule->rate_limit.rule_burst)
			rule->rate_limit.rule_burst = rule->rate_limit.rule_connections_per_second;
		rules_find_obstacles(rule);
		rules_summarise(rule);
		for (size_t j = 0; j < rule->sni_count; j++)
			for (size_t k = 0; k <= rule->sni[j].match_count; k++)
				rules_cut_dots(lb_route_match_at(&rule->sni[j], k));
	}
}

/* --- passwords in files ----------------------------------------------------------------------- */

static void rules_read_password(void *arg, struct lb_rule_config *part, size_t index,
				const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	const char *problem = lb_config_questions_read_password(&part->health_check);
	const struct lb_yaml_node *at =
		lb_yaml_get(lb_yaml_get(node, "health_check"), "password_file");
	char key[64];

	if (!problem)
		return;
	snprintf(key, sizeof(key), "rules[%zu].health_check.password_file", index);
	lb_config_notices_add(notices, LB_CONFIG_ERROR, at->line, at->column, key, "%s: %s",
			      part->health_check.password_file, problem);
}

int lb_config_rules_read_passwords(struct lb_config *config, const struct lb_yaml_node *root,
				   struct lb_config_notices *notices)
{
	struct lb_rule_config *sni_route = config->sni_routes;

	for (size_t i = 0; i < config->rules_count; i++) {
		struct lb_rule_config *rule = &config->rules[i];

		lb_config_each_part(rule, i, lb_yaml_at(lb_yaml_get(root, "rules"), i), notices,
				    rules_read_password, NULL);
		/* The entries of <sni_routes> are copies that were made before. */
		for (size_t j = 0; j < rule->sni_count; j++, sni_route++)
			sni_route->health_check = rule->sni[j].has_settings
							  ? rule->sni[j].health_check
							  : rule->health_check;
	}
	lb_config_notices_sort(notices);
	if (notices->out_of_memory)
		return -ENOMEM;
	return notices->errors ? -EINVAL : 0;
}

static void rules_free_own_dated(void *arg, const struct lb_own_check *own)
{
	lb_dated_files_fini(&own->backend->check.tls_settings.dated);
}

static void rules_free_checks(struct lb_rule_config *part)
{
	lb_config_questions_free(&part->health_check);
	lb_dated_files_fini(&part->health_check.tls_settings.dated);
	lb_config_each_own_check(part, NULL, rules_free_own_dated, NULL);
}

void lb_config_rules_free(struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++) {
		struct lb_rule_config *rule = &config->rules[i], part;

		lb_dated_files_fini(&rule->tls.dated);
		lb_dated_files_fini(&rule->backend_tls.dated);
		rules_free_checks(rule);
		for (size_t j = 0; j < rule->sni_count; j++) {
			if (!rule->sni[j].has_settings)
				continue;
			lb_config_sni_route_as_rule(&part, rule, &rule->sni[j]);
			rules_free_checks(&part);
			lb_dated_files_fini(&rule->sni[j].tls.dated);
			lb_dated_files_fini(&rule->sni[j].backend_tls.dated);
		}
	}
}
