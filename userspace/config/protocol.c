/* SPDX-License-Identifier: MIT */
/* See config/protocol.h. The schema's rows tell of whole keys; this file adds single values. */
#include "config/protocol.h"

#include "base/cleanup.h"
#include "config/schema/schema.h"

#define KEY_BYTES    128
#define DNS_PORT     53
#define NETFLOW_PORT 2055
#define IPFIX_PORT   4739

/* The defaults of `timeouts.idle_ms`. RFC 4787 asks for two minutes or more. */
#define IDLE_ANY_MS     180000u
#define IDLE_ANSWERS_MS 10000u
#define IDLE_ONE_WAY_MS 1000u

#define PER_DATAGRAM "cannot be combined with udp.per_datagram"

/* A mapping in a rule. */
struct location {
	struct lb_config_notices *notices;
	const struct lb_yaml_node *rule;
	bool udp;
	const struct lb_yaml_node *node; /* NULL: the file does not have it */
	char path[KEY_BYTES];
};

static struct location protocol_enter(const struct location *at, const char *key)
{
	struct location in = *at;

	in.node = lb_yaml_get(at->node, key);
	snprintf(in.path, sizeof(in.path), "%.80s.%.32s", at->path, key);
	return in;
}

static struct location protocol_enter_item(const struct location *at, const char *key, size_t i)
{
	struct location in = *at;

	in.node = lb_yaml_at(lb_yaml_get(at->node, key), i);
	snprintf(in.path, sizeof(in.path), "%.80s.%.32s[%u]", at->path, key, (unsigned int)i);
	return in;
}

/* An anchor stands before its aliases, so what it brings stands before the rule. */
static bool protocol_is_from_anchor(const struct location *at, const struct lb_yaml_node *key)
{
	return lb_yaml_is_before(key, at->rule);
}

static void protocol_report(const struct location *at, enum lb_config_severity severity,
			    const char *key, const char *text)
{
	const struct lb_yaml_node *where = lb_yaml_get_key(at->node, key);

	where = where ? where : at->node;
	lb_config_notices_add(at->notices, severity, where->line, where->column,
			      protocol_enter(at, key).path, "%s", text);
}

/* Reports <key>, if the file has it. <what> is its value, or "" for any value. */
static void protocol_refuse(const struct location *at, const char *key, const char *what,
			    bool harmless, const char *instead)
{
	const struct lb_yaml_node *where = lb_yaml_get_key(at->node, key);
	bool ignored = where && harmless && protocol_is_from_anchor(at, where);
	char text[256];

	if (!where)
		return;
	snprintf(text, sizeof(text), "%s%s%s for %s: %s", what, *what ? " " : "",
		 ignored ? "is ignored" : "is not supported", at->udp ? "UDP" : "TCP", instead);
	protocol_report(at, ignored ? LB_CONFIG_WARNING : LB_CONFIG_ERROR, key, text);
}

/* --- whole keys ------------------------------------------------------------------------------- */

/* <key> is no list, and holds none. */
static void protocol_set_default(const struct lb_schema_key *key, void *base)
{
	void *field = (char *)base + key->offset;

	if (key->block) {
		for (size_t i = 0; i < key->block->count; i++)
			protocol_set_default(&key->block->keys[i], field);
		return;
	}
	lb_schema_value_free(key, field);
	if (key->def)
		(void)lb_schema_value_parse(key, key->def, true, field);
}

static void protocol_check_keys(const struct location *at, const struct lb_schema_block *block,
				void *base);

static bool protocol_is_shorthand(const struct lb_yaml_node *node)
{
	return node && node->kind == LB_YAML_SCALAR;
}

static void protocol_check_below(const struct location *at, const struct lb_schema_key *key,
				 void *base)
{
	struct location in;

	if (!key->list) {
		in = protocol_enter(at, key->name);
		protocol_check_keys(&in, key->block, (char *)base + key->offset);
		return;
	}
	for (size_t i = 0; i < lb_schema_list_count(key, base); i++) {
		/* A backend that is just an address has the defaults of all other keys. */
		if (protocol_is_shorthand(lb_yaml_at(lb_yaml_get(at->node, key->name), i)))
			continue;
		in = protocol_enter_item(at, key->name, i);
		protocol_check_keys(&in, key->block, lb_schema_list_item(key, base, i));
	}
}

/* A key with its default, or a block that is turned off, asks for nothing. */
static void protocol_check_keys(const struct location *at, const struct lb_schema_block *block,
				void *base)
{
	for (const struct lb_schema_key *key = block->keys; key < block->keys + block->count;
	     key++) {
		if (key->block && !key->list &&
		    lb_schema_is_disabled(key->block, (char *)base + key->offset))
			continue;
		if (key->block && !key->holds)
			protocol_check_below(at, key, base);
		if (!lb_schema_is_foreign(key, at->udp) || lb_schema_is_default(key, base))
			continue;
		protocol_refuse(at, key->name, "", key->harmless, key->instead);
		if (key->harmless)
			protocol_set_default(key, base);
	}
}

/* --- values of a UDP rule --------------------------------------------------------------------- */

static void protocol_settle_words(const struct location *at, struct lb_rule_config *rule)
{
	const struct location rate = protocol_enter(at, "rate_limit");

	if (rule->acceleration == LB_ACCELERATION_SOCKMAP) {
		protocol_refuse(at, "acceleration", "sockmap", true,
				"it works only with TCP sockets; use auto or relay");
		rule->acceleration = LB_ACCELERATION_RELAY;
	}
	if (rule->proxy_protocol == LB_PROXY_PROTOCOL_V1)
		protocol_refuse(at, "proxy_protocol", "v1", false,
				"that version describes only TCP connections; use v2");
	if (rule->rate_limit.enabled && rule->rate_limit.refuse == LB_REFUSE_RESET) {
		protocol_refuse(&rate, "refuse", "reset", true,
				"a client's address may be forged, so refused clients get no "
				"answer; use drop");
		rule->rate_limit.refuse = LB_REFUSE_DROP;
	}
}

/* Files share `on_down: keep` as the default of TCP, so a UDP rule must have it by itself. */
static void protocol_settle_on_down(const struct location *at, struct lb_rule_config *rule)
{
	const struct lb_yaml_node *key = lb_yaml_get_key(at->node, "on_down");

	if (rule->on_down != LB_ON_DOWN_KEEP || (key && !protocol_is_from_anchor(at, key)))
		return;
	protocol_refuse(at, "on_down", "keep", true,
			"it comes from an anchor; write it into the rule itself");
	rule->on_down = LB_ON_DOWN_RESET;
}

static void protocol_settle_idle(const struct location *at, struct lb_rule_config *rule)
{
	const struct location timeouts = protocol_enter(at, "timeouts");
	uint32_t answers = rule->udp.answers;

	if (!lb_yaml_get(timeouts.node, "idle_ms"))
		rule->timeouts.idle_ms = answers == LB_ANSWERS_ANY ? IDLE_ANY_MS
					 : answers                 ? IDLE_ANSWERS_MS
								   : IDLE_ONE_WAY_MS;
	if (!rule->timeouts.idle_ms && !rule->timeouts.max_lifetime_ms)
		protocol_refuse(&timeouts, "idle_ms", "0", false,
				"no client closes a flow, so the table would fill up; set a time "
				"here or in max_lifetime_ms");
}

static void protocol_check_per_datagram(const struct location *at,
					const struct lb_rule_config *rule)
{
	static const char limit[] =
		PER_DATAGRAM ": a client has a flow to each backend, and would lose a part of its "
			     "datagrams; remove one of the two keys";
	const struct {
		bool given;
		const char *key, *text;
	} errors[] = {
		{rule->sticky.enabled, "sticky",
		 PER_DATAGRAM ", which spreads a client over all backends; remove one of the two"},
		{rule->balance != LB_BALANCE_WEIGHTED_ROUND_ROBIN, "balance",
		 PER_DATAGRAM ": this method balances clients or flows, not datagrams; use "
			      "weighted_round_robin"},
		{rule->max_connections, "max_connections", limit},
		{rule->backend_connection_limit, "backend_connection_limit", limit},
		{rule->client_connection_limit, "client_connection_limit", limit},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(errors); i++)
		if (errors[i].given)
			protocol_report(at, LB_CONFIG_ERROR, errors[i].key, errors[i].text);
	for (size_t i = 0; i < rule->backends_count; i++) {
		const struct location backend = protocol_enter_item(at, "backends", i);

		if (rule->backends[i].max_connections)
			protocol_report(&backend, LB_CONFIG_ERROR, "max_connections", limit);
	}
}

static bool protocol_is_group(const struct lb_addr *a)
{
	if (a->sa.sa_family == AF_INET6)
		return IN6_IS_ADDR_MULTICAST(&a->in6.sin6_addr);
	return IN_MULTICAST(ntohl(a->in4.sin_addr.s_addr)) ||
	       a->in4.sin_addr.s_addr == htonl(INADDR_BROADCAST);
}

static void protocol_check_listen(const struct location *at, const struct lb_rule_config *rule)
{
	for (size_t i = 0; i < rule->listen_on_count; i++)
		if (protocol_is_group(&rule->listen_on[i].addr))
			protocol_report(at, LB_CONFIG_ERROR, "listen",
					"multicast and broadcast are not forwarded; use an address "
					"of this host");
}

/* Resolvers take a new port for each question, so flows that wait for minutes use up ours. */
static void protocol_check_dns(const struct location *at, const struct lb_rule_config *rule)
{
	if (lb_yaml_get(lb_yaml_get(at->node, "udp"), "answers") ||
	    lb_yaml_get(lb_yaml_get(at->node, "timeouts"), "idle_ms"))
		return;
	for (size_t i = 0; i < rule->listen_on_count; i++) {
		if (lb_addr_port(&rule->listen_on[i].addr) != DNS_PORT)
			continue;
		protocol_report(at, LB_CONFIG_WARNING, "listen",
				"each DNS query would hold a local port for three minutes, and "
				"ports would run out; add `udp: {answers: 1}`");
		return;
	}
}

/* A collector needs the templates that the exporter has sent minutes ago. */
static void protocol_check_netflow(const struct location *at, const struct lb_rule_config *rule)
{
	if (rule->udp.answers || rule->udp.per_datagram ||
	    lb_yaml_get(lb_yaml_get(at->node, "timeouts"), "idle_ms"))
		return;
	for (size_t i = 0; i < rule->listen_on_count; i++) {
		uint16_t port = lb_addr_port(&rule->listen_on[i].addr);

		if (port != NETFLOW_PORT && port != IPFIX_PORT)
			continue;
		protocol_report(at, LB_CONFIG_WARNING, "listen",
				"an exporter that pauses for a second would get a new flow, whose "
				"collector may lack its templates; add `timeouts: {idle_ms: 1h}`");
		return;
	}
}

/* A server of UDP seldom has the same port open for TCP. The default would fail them all. */
static void protocol_check_health(const struct location *at, const struct lb_rule_config *rule)
{
	const struct location check = protocol_enter(at, "health_check");

	if (!rule->health_check.enabled || rule->health_check.port ||
	    lb_yaml_get(check.node, "protocol"))
		return;
	for (size_t i = 0; i < rule->backends_count; i++) {
		if (!rule->backends[i].check.enabled || rule->backends[i].check.port)
			continue;
		protocol_report(&check, LB_CONFIG_ERROR, "protocol",
				"missing; the default would connect by TCP to a port for UDP: "
				"write dns, udp or tcp, or set another port");
		return;
	}
}

void lb_config_protocol_apply(struct lb_rule_config *rule, size_t index,
			      const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	struct location at = {notices, node, lb_config_is_udp(rule), node, ""};

	snprintf(at.path, sizeof(at.path), "rules[%zu]", index);
	protocol_check_keys(&at, &lb_schema_rule, rule);
	rule->health_check.by_datagram =
		rule->health_check.protocol == LB_HEALTH_CHECK_UDP ||
		(rule->health_check.protocol == LB_HEALTH_CHECK_DNS && at.udp);
	if (!at.udp)
		return;
	rule->resolve.udp = true;
	protocol_settle_words(&at, rule);
	protocol_settle_on_down(&at, rule);
	protocol_settle_idle(&at, rule);
	protocol_check_listen(&at, rule);
	protocol_check_dns(&at, rule);
	protocol_check_netflow(&at, rule);
	protocol_check_health(&at, rule);
	if (rule->udp.per_datagram)
		protocol_check_per_datagram(&at, rule);
}
