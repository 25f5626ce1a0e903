/* SPDX-License-Identifier: MIT */
/*
 * Finds clients that no backend can serve, and backends that no client can use, because
 * `source: client` cannot cross address families. The messages are warnings: clients on this host
 * are served all the same.
 */
#include "config/source.h"
#include "base/server_addr.h"
#include "config/check/check.h"

#define PATH_BYTES 96

/* Sets of address families. */
enum { IPV4 = 1, IPV6 = 2, BOTH = IPV4 | IPV6 };

/* The backends of a rule, or those of one of its SNI routes. */
struct list {
	const struct lb_rule_config *rule;
	const struct lb_backend_config *all;
	size_t count;
	const struct lb_yaml_node *home; /* the mapping that has the key `backends` */
	char path[PATH_BYTES];           /* of that key */
};

static unsigned int source_family_of(const struct lb_addr *addr)
{
	return addr->sa.sa_family == AF_INET6 ? IPV6 : IPV4;
}

static const char *source_name_of(unsigned int family)
{
	return family == IPV6 ? "IPv6" : "IPv4";
}

/* Returns the families in which clients of other hosts reach the rule's listeners. */
static unsigned int source_listening(const struct lb_rule_config *rule)
{
	unsigned int families = 0;

	for (size_t i = 0; i < rule->listen_on_count; i++)
		if (!lb_addr_is_loopback(&rule->listen_on[i].addr))
			families |= source_family_of(&rule->listen_on[i].addr);
	return families;
}

/* Returns the families of the clients that <b> can serve. A host name may stand for both. */
static unsigned int source_served_by(const struct lb_rule_config *rule,
				     const struct lb_backend_config *b)
{
	const struct lb_source_config source = lb_config_source(rule, b);
	struct lb_addr addr;

	if (!source.client || lb_server_addr_parse(b->addr, &addr))
		return BOTH;
	lb_addr_unmap(&addr);
	for (size_t i = 0; i < source.count; i++)
		if (source.own[i].sa.sa_family == addr.sa.sa_family)
			return BOTH;
	return source_family_of(&addr);
}

static void source_check_unused(const struct list *l, unsigned int listening,
				struct lb_config_notices *notices)
{
	for (size_t i = 0; i < l->count; i++) {
		const struct lb_yaml_node *where = lb_yaml_at(lb_yaml_get(l->home, "backends"), i);
		unsigned int served = source_served_by(l->rule, &l->all[i]);
		char path[PATH_BYTES + 24];

		if (served & listening)
			continue;
		snprintf(path, sizeof(path), "%s[%zu]", l->path, i);
		lb_config_notices_add(notices, LB_CONFIG_WARNING, where->line, where->column, path,
				      "gets no clients: with source: client it serves only %s "
				      "clients, and the rule listens for none",
				      source_name_of(served));
	}
}

static void source_check_list(const struct list *l, struct lb_config_notices *notices)
{
	const struct lb_yaml_node *where = lb_yaml_get_key(l->home, "backends");
	unsigned int listening = source_listening(l->rule), served = 0;

	for (size_t i = 0; i < l->count; i++)
		served |= source_served_by(l->rule, &l->all[i]);
	if (!where || !served || !listening)
		return;
	if (listening & ~served)
		lb_config_notices_add(notices, LB_CONFIG_WARNING, where->line, where->column,
				      l->path,
				      "%s clients are refused: with source: client they need an %s "
				      "backend, or an %s address of this host in `source`",
				      source_name_of(BOTH & ~served),
				      source_name_of(BOTH & ~served), source_name_of(served));
	else
		source_check_unused(l, listening, notices);
}

void lb_config_check_source(const struct lb_rule_config *rule, size_t index,
			    const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	struct list l = {rule, rule->backends, rule->backends_count, node, ""};

	/* A PROXY header may name a client of either family. */
	if (rule->accept_proxy_protocol_count)
		return;
	snprintf(l.path, sizeof(l.path), "rules[%zu].backends", index);
	source_check_list(&l, notices);
	for (size_t i = 0; i < rule->sni_count; i++) {
		if (rule->sni[i].has_settings)
			continue;
		l.all = rule->sni[i].backends;
		l.count = rule->sni[i].backends_count;
		l.home = lb_yaml_at(lb_yaml_get(node, lb_config_routes_key(rule)), i);
		snprintf(l.path, sizeof(l.path), "rules[%zu].%s[%zu].backends", index,
			 lb_config_routes_key(rule), i);
		source_check_list(&l, notices);
	}
}
