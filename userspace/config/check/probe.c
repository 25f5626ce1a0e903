/* SPDX-License-Identifier: MIT */
/* Checks the keys that say when health checks run, and where and how they connect. */
#include <inttypes.h>

#include "config/check/check.h"
#include "config/portless.h"
#include "config/probe.h"

#define KEY_BYTES 128
/* An interval from which the default timeout is a surprise. */
#define LONG_INTERVAL_MS 2000u
/* A timeout up to this is too short if SHORT_TIMEOUT_TIMES of them fit into the interval. */
#define SHORT_TIMEOUT_MS    1000u
#define SHORT_TIMEOUT_TIMES 10u

/* The rule that is checked. */
struct check {
	const struct lb_rule_config *rule;
	size_t index;
	const struct lb_yaml_node *node;
	struct lb_config_notices *notices;
	bool settings_used; /* a backend's `check` uses the rule's `tls_settings` */
};

/* A mapping in the rule. */
struct block {
	const struct lb_yaml_node *node;
	const char *path;
};

/* The message points to <key>, or to the block if the file does not have the key. */
static void probes_complain(const struct check *c, enum lb_config_severity severity,
			    struct block in, const char *key, const char *text)
{
	const struct lb_yaml_node *where = lb_yaml_get_key(in.node, key);
	char path[2 * KEY_BYTES];

	where = where ? where : in.node;
	snprintf(path, sizeof(path), "rules[%zu].%s.%s", c->index, in.path, key);
	lb_config_notices_add(c->notices, severity, where->line, where->column, path, "%s", text);
}

/*
 * Other load balancers give a check the whole interval. A server under load answers late, and a
 * short timeout then takes all servers down together.
 */
static void probes_check_timeout(const struct check *c, struct block in)
{
	const struct lb_health_check_config *check = &c->rule->health_check;
	bool given = lb_yaml_get(in.node, "timeout_ms");
	char text[256];

	/* Here a longer time finds more failures, and questions_build_udp() has seen to it. */
	if (check->protocol == LB_HEALTH_CHECK_UDP && check->allow_silence)
		return;
	if (given ? check->timeout_ms > SHORT_TIMEOUT_MS ||
			    check->timeout_ms * SHORT_TIMEOUT_TIMES > check->interval_ms
		  : !lb_yaml_get(in.node, "interval_ms") || check->interval_ms < LONG_INTERVAL_MS)
		return;
	snprintf(text, sizeof(text),
		 "%s%" PRIu64 " ms is far below interval_ms, so a busy backend that answers later "
		 "goes down; set timeout_ms: %" PRIu64 " to give it more time",
		 given ? "" : "the default of ", check->timeout_ms,
		 check->interval_ms < 10000 ? check->interval_ms : 10000);
	probes_complain(c, LB_CONFIG_WARNING, in, "timeout_ms", text);
}

/* Checks `tls_settings` of the block <of>. */
static void probes_check_settings(const struct check *c, struct block of,
				  const struct lb_backend_tls_config *tls, bool used)
{
	char path[KEY_BYTES];
	const struct block in = {lb_yaml_get(of.node, "tls_settings"), path};

	if (!tls->enabled)
		return;
	snprintf(path, sizeof(path), "%s.tls_settings", of.path);
	if (tls->client_key && !tls->client_cert)
		probes_complain(c, LB_CONFIG_ERROR, in, "client_key",
				"needs client_cert, which is missing");
	if (tls->crl && !tls->ca)
		probes_complain(c, LB_CONFIG_ERROR, in, "crl", "needs ca, which is missing");
	if (tls->ktls != LB_KTLS_AUTO)
		probes_complain(c, LB_CONFIG_WARNING, in, "ktls", "does nothing for checks");
	if (!used)
		probes_complain(c, LB_CONFIG_WARNING, of, "tls_settings",
				"does nothing with tls: false");
}

/* Whether checks of <b> would verify a certificate for the name of SRV records. */
static bool probes_lack_name(const struct lb_rule_config *rule, const struct lb_backend_config *b)
{
	struct lb_check_target to = lb_config_check_target(rule, b);

	return b->check.enabled && lb_config_is_srv(b->host, b->port) && to.tls &&
	       to.tls != &rule->backend_tls && !to.tls->ignore_verify && to.tls->verify_name &&
	       !to.tls_name && !b->tls_name && !rule->health_check.host;
}

static void probes_check_names(const struct check *c, struct block in)
{
	for (size_t i = 0; i < c->rule->backends_count; i++) {
		if (!probes_lack_name(c->rule, &c->rule->backends[i]))
			continue;
		probes_complain(c, LB_CONFIG_ERROR, in, "tls_settings",
				"needs a name, because certificates cannot be verified against an "
				"SRV name");
		return;
	}
}

static bool probes_lack_port(const struct lb_rule_config *rule, const struct lb_backend_config *all,
			     size_t count)
{
	for (size_t i = 0; i < count; i++)
		if (all[i].check.enabled && lb_config_is_portless(&all[i]) &&
		    !lb_config_check_target(rule, &all[i]).port)
			return true;
	return false;
}

static void probes_check_port(const struct check *c, struct block in)
{
	const struct lb_rule_config *rule = c->rule;
	bool lacks = probes_lack_port(rule, rule->backends, rule->backends_count);

	for (size_t i = 0; i < rule->sni_count && !lacks; i++)
		lacks = !rule->sni[i].has_settings &&
			probes_lack_port(rule, rule->sni[i].backends, rule->sni[i].backends_count);
	if (lacks)
		probes_complain(c, LB_CONFIG_ERROR, in, "port",
				"missing; a backend has no port, so name the one to check");
}

static void probes_check_datagram(const struct check *c, struct block in, bool tls)
{
	if (c->rule->health_check.by_datagram && tls)
		probes_complain(
			c, LB_CONFIG_ERROR, in,
			lb_yaml_get(in.node, "tls") ? "tls" : "tls_settings",
			"is not supported for a check over UDP; remove the key, or check with "
			"protocol: tcp");
	if (c->rule->health_check.by_datagram && lb_yaml_get(in.node, "connect_timeout_ms"))
		probes_complain(c, LB_CONFIG_WARNING, in, "connect_timeout_ms",
				"does nothing for a check over UDP");
}

static void probes_check_backend(void *arg, const struct lb_own_check *own)
{
	struct check *c = arg;
	const struct lb_health_check_config *rule = &c->rule->health_check;
	const struct lb_backend_check_config *check = &own->backend->check;
	const struct block in = {own->node, own->path};

	if (!check->enabled)
		return;
	if (!rule->enabled) {
		probes_complain(c, LB_CONFIG_WARNING, in, "enabled",
				c->rule->of ? "does nothing without the route's health_check"
					    : "does nothing without the rule's health_check");
		return;
	}
	c->settings_used = c->settings_used || (check->tls && !check->tls_settings.enabled);
	probes_check_settings(c, in, &check->tls_settings, check->tls);
	probes_check_datagram(c, in, check->tls && !rule->tls);
	if (check->tls_name && !check->tls)
		probes_complain(c, LB_CONFIG_WARNING, in, "tls_name",
				"does nothing without tls: true");
}

void lb_config_check_probe(const struct lb_rule_config *rule, size_t index,
			   const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	const struct lb_health_check_config *check = &rule->health_check;
	const struct block in = {lb_yaml_get(node, "health_check"), "health_check"};
	struct check c = {.rule = rule, .index = index, .node = node, .notices = notices};

	lb_config_each_own_check(rule, node, probes_check_backend, &c);
	if (!check->enabled)
		return;
	probes_check_timeout(&c, in);
	probes_check_datagram(&c, in, check->tls);
	probes_check_settings(&c, in, &check->tls_settings, check->tls || c.settings_used);
	probes_check_names(&c, in);
	probes_check_port(&c, in);
}
