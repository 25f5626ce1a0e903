/* SPDX-License-Identifier: MIT */
/*
 * Compares the rules and SNI routes that should give a client the same server: those that share a
 * sticky table, and those that hash clients to the same hosts.
 */
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "config/check/check.h"
#include "config/sni_routes.h"

/* A rule or route with backends. */
struct member {
	const struct lb_rule_config *rule;
	size_t index; /* of <rule> */
	size_t part;  /* 0: the rule itself; else the number of its route, from 1 */
	const struct lb_yaml_node *node, *rule_node;
	struct lb_sticky_config sticky;
	enum lb_hash_by hash_by;
	bool hashes_ports;       /* it has `source_hash`, and the file says nothing more about it */
	bool has_twins;          /* two of its backends count as one server */
	uint64_t servers, ports; /* hashes of all backends, in any order: without and with ports */
};

struct check {
	struct member *members;
	size_t count;
	struct lb_config_notices *notices;
};

static uint64_t affinity_server_of(const struct lb_backend_config *b, enum lb_hash_by by)
{
	char text[256] = "";
	struct lb_addr addr;

	if (by == LB_HASH_BY_NAME && b->name)
		return lb_hash(b->name, strlen(b->name));
	if (!lb_addr_parse_host(AF_INET6, b->host, &addr))
		lb_addr_format_host(&addr, text);
	else
		for (size_t i = 0; i + 1 < sizeof(text) && b->host[i]; i++)
			text[i] = (char)tolower((unsigned char)b->host[i]);
	return lb_hash(text, strlen(text));
}

struct server {
	uint64_t hash;
	uint16_t port;
};

static int affinity_compare(const void *one, const void *other)
{
	const struct server *a = one, *b = other;

	return (a->hash > b->hash) - (a->hash < b->hash);
}

static int affinity_read_backends(struct member *m, const struct lb_rule_config *part)
{
	LB_AUTO_FREE struct server *all = calloc(part->backends_count, sizeof(*all));

	if (!all)
		return -ENOMEM;
	for (size_t i = 0; i < part->backends_count; i++)
		all[i] = (struct server){affinity_server_of(&part->backends[i], part->hash_by),
					 part->backends[i].port};
	qsort(all, part->backends_count, sizeof(*all), affinity_compare);
	for (size_t i = 0; i < part->backends_count; i++) {
		if (i && all[i].hash == all[i - 1].hash) {
			m->has_twins |= all[i].port != all[i - 1].port;
			continue;
		}
		m->servers ^= all[i].hash;
		m->ports ^= lb_hash_mix(all[i].hash ^ all[i].port);
	}
	return 0;
}

static const struct lb_yaml_node *affinity_key_of(const struct member *m, const char *key)
{
	return lb_yaml_get_key(m->node, key) ?: lb_yaml_get_key(m->rule_node, key);
}

/* <other>: the member whose rule the message names between <text> and <rest>; or NULL. */
static void affinity_report(const struct check *c, enum lb_config_severity severity,
			    const char *key, const char *text, const struct member *other,
			    const char *rest)
{
	const struct member *m = &c->members[c->count];
	const struct lb_yaml_node *where =
		affinity_key_of(m, m->sticky.table ? "sticky" : key) ?: m->node ?: m->rule_node;
	char path[96];

	if (m->part)
		snprintf(path, sizeof(path), "rules[%zu].%s[%zu].%s", m->index,
			 lb_config_routes_key(m->rule), m->part - 1, key);
	else
		snprintf(path, sizeof(path), "rules[%zu].%s", m->index, key);
	lb_config_notices_add(c->notices, severity, where->line, where->column, path, "%s%s%s",
			      text, other ? other->rule->name : "", rest);
}

/* Returns the end of a message about the first setting of a table that differs, or NULL. */
static const char *affinity_conflict(const struct member *a, const struct member *b)
{
	if (a->sticky.ttl_ms != b->sticky.ttl_ms)
		return ", so both need the same ttl_ms";
	if (a->sticky.max_clients != b->sticky.max_clients)
		return ", so both need the same max_clients";
	if (a->sticky.ipv4_prefix != b->sticky.ipv4_prefix ||
	    a->sticky.ipv6_prefix != b->sticky.ipv6_prefix)
		return ", so both need the same ipv4_prefix and ipv6_prefix";
	if ((a->hash_by == LB_HASH_BY_NAME) != (b->hash_by == LB_HASH_BY_NAME))
		return ", so both or neither need hash_by: name";
	return NULL;
}

static void affinity_check_table(const struct check *c, const struct member *m)
{
	const struct member *first = c->members;
	const char *conflict;

	while (!first->sticky.table || strcmp(first->sticky.table, m->sticky.table) != 0)
		first++;
	conflict = affinity_conflict(first, m);
	if (m->has_twins)
		affinity_report(c, LB_CONFIG_ERROR, "sticky.table",
				"cannot tell two backends on one host apart", NULL,
				"; give them names, and set hash_by: name");
	else if (conflict)
		affinity_report(c, LB_CONFIG_ERROR, "sticky.table", "is shared with rule ", first,
				conflict);
	else if (first->servers != m->servers)
		affinity_report(
			c, LB_CONFIG_WARNING, "sticky.table", "is shared with rule ", first,
			", which lists other servers; a client moves when a rule lacks its server");
}

static void affinity_check_hash(const struct check *c, const struct member *m)
{
	for (const struct member *other = c->members; other < m; other++) {
		if (!other->hashes_ports || other->servers != m->servers ||
		    other->ports == m->ports)
			continue;
		affinity_report(
			c, LB_CONFIG_WARNING, "balance",
			"may send a client to a different host than rule ", other,
			" does; set hash_by: host in both, or hash_by: addr if that is intended");
		return;
	}
}

/* Completes the next member, and compares it with those before. */
static int affinity_add(struct check *c, const struct lb_rule_config *part)
{
	struct member *m = &c->members[c->count];

	if (part->sticky.enabled)
		m->sticky = part->sticky;
	if (!part->backends_count || (!m->sticky.table && part->balance != LB_BALANCE_SOURCE_HASH))
		return 0;
	if (affinity_read_backends(m, part))
		return -ENOMEM;
	m->hash_by = part->hash_by;
	m->hashes_ports = !m->sticky.table && !m->has_twins && part->backends_count > 1 &&
			  !affinity_key_of(m, "hash_by");
	if (m->sticky.table)
		affinity_check_table(c, m);
	else if (m->hashes_ports)
		affinity_check_hash(c, m);
	c->count++;
	return 0;
}

static int affinity_add_rule(struct check *c, const struct lb_rule_config *rule, size_t index,
			     const struct lb_yaml_node *node)
{
	int err = 0;

	for (size_t i = 0; i <= rule->sni_count && !err; i++) {
		struct member *m = &c->members[c->count];
		struct lb_rule_config route;

		*m = (struct member){
			.rule = rule, .index = index, .part = i, .node = node, .rule_node = node};
		if (i) {
			m->node = lb_yaml_at(lb_yaml_get(node, lb_config_routes_key(rule)), i - 1);
			lb_config_sni_route_as_rule(&route, rule, &rule->sni[i - 1]);
		}
		err = affinity_add(c, i ? &route : rule);
	}
	return err;
}

int lb_config_check_affinity(const struct lb_config *config, const struct lb_yaml_node *root,
			     struct lb_config_notices *notices)
{
	struct check c = {.notices = notices};
	size_t count = 1;
	int err = 0;

	for (size_t i = 0; i < config->rules_count; i++)
		count += 1 + config->rules[i].sni_count;
	c.members = calloc(count, sizeof(*c.members));
	if (!c.members)
		return -ENOMEM;
	for (size_t i = 0; i < config->rules_count && !err; i++)
		err = affinity_add_rule(&c, &config->rules[i], i,
					lb_yaml_at(lb_yaml_get(root, "rules"), i));
	free(c.members);
	return err;
}
