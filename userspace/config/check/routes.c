/* SPDX-License-Identifier: MIT */
/*
 * Checks whether routes have valid and distinct names, for clients and in logs, and whether their
 * conditions go with their TLS.
 */
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/cleanup.h"
#include "config/check/check.h"
#include "config/sni_routes.h"

#define KEY_BYTES 128
/*
 * Most rules and SNI routes in one file. Each has a slot in the daemon's table, whose size is
 * LB_RULES_MAX. Some slots remain for rules that a reload has removed, but that still have flows.
 */
#define RULES_MAX 4096u

struct check {
	const struct lb_config *config;
	const struct lb_yaml_node *rules;
	struct lb_config_notices *notices;
};

/* A set of conditions in the file. */
struct place {
	size_t rule, route;
	size_t match; /* as for lb_route_match_at() */
};

/* A server name in a route, and its position in the file. */
struct name {
	const char *text;
	struct place at;
	size_t index;
};

#define NO_ITEM SIZE_MAX

/* Reports the <key> at <at>, or its item number <item>. */
static void routes_complain_at(struct check *c, enum lb_config_severity severity, struct place at,
			       const char *key, size_t item, const char *text)
{
	const char *list = lb_config_routes_key(&c->config->rules[at.rule]);
	const struct lb_yaml_node *home =
		lb_yaml_at(lb_yaml_get(lb_yaml_at(c->rules, at.rule), list), at.route);
	char path[KEY_BYTES], match[32] = "", index[24] = "";
	const struct lb_yaml_node *where;

	if (at.match) {
		home = lb_yaml_at(lb_yaml_get(home, "match"), at.match - 1);
		snprintf(match, sizeof(match), "match[%zu].", at.match - 1);
	}
	where = item == NO_ITEM ? lb_yaml_get_key(home, key)
				: lb_yaml_at(lb_yaml_get(home, key), item);
	where = where ?: home ?: c->rules; /* a skipped rule has no nodes */
	if (item != NO_ITEM)
		snprintf(index, sizeof(index), "[%zu]", item);
	snprintf(path, sizeof(path), "rules[%zu].%s[%zu].%s%s%s", at.rule, list, at.route, match,
		 key, index);
	lb_config_notices_add(c->notices, severity, where->line, where->column, path, "%s", text);
}

static void routes_complain(struct check *c, enum lb_config_severity severity, const struct name *n,
			    const char *text)
{
	routes_complain_at(c, severity, n->at, "names", n->index, text);
}

/* --- one name --------------------------------------------------------------------------------- */

/*
 * True when the <len> bytes of <text> may be a part of a host name. Underscores are allowed: some
 * host names have them, although the standards do not allow it.
 */
static bool routes_is_piece(const char *text, size_t len)
{
	for (size_t i = 0; i < len; i++)
		if (text[i] == '.' ? text[i + 1] == '.'
				   : !isalnum((unsigned char)text[i]) && !strchr("-_", text[i]))
			return false;
	return len;
}

static bool routes_is_host(const char *text, size_t len)
{
	return routes_is_piece(text, len) && text[0] != '.' && text[len - 1] != '.';
}

static bool routes_is_name(const char *text)
{
	size_t len = strlen(text);

	if (len > 4 && !strncmp(text, "**", 2) && !strcmp(text + len - 2, "**"))
		return routes_is_piece(text + 2, len - 4);
	if (!strncmp(text, "**", 2))
		return len == 2 || (routes_is_piece(text + 2, len - 2) && text[len - 1] != '.');
	if (!strncmp(text, "*.", 2))
		return routes_is_host(text + 2, len - 2);
	if (len > 2 && !strcmp(text + len - 2, "**"))
		return routes_is_piece(text, len - 2) && text[0] != '.';
	return !strcmp(text, "*") || routes_is_host(text, len);
}

/* Reports a wrong name, with our spelling of what it means to nginx or a shell. */
static void routes_refuse_name(struct check *c, const struct name *n)
{
	const char *name = n->text;
	size_t len = strlen(name);
	char hint[320] = "", text[400];

	if (name[0] == '~')
		snprintf(hint, sizeof(hint), "; regular expressions are not supported");
	else if (name[0] == '.' && routes_is_host(name + 1, len - 1))
		snprintf(hint, sizeof(hint), "; write [%.128s, \"**%.128s\"]", name + 1, name);
	else if (name[0] == '*' && routes_is_host(name + 1, len - 1))
		snprintf(hint, sizeof(hint), "; write \"*%s\"", name);
	else if (name[0] != '.' && name[len - 1] == '*' && routes_is_piece(name, len - 1))
		snprintf(hint, sizeof(hint), "; write %s*", name);
	snprintf(text, sizeof(text),
		 "expected a host name, *.example.org, **.example.org, mail.** or *%s", hint);
	routes_complain(c, LB_CONFIG_ERROR, n, text);
}

/* --- one route -------------------------------------------------------------------------------- */

static bool routes_can_agree(const struct lb_tls_config *tls, const char *protocol)
{
	for (size_t i = 0; i < tls->alpn_count; i++)
		if (!strcmp(tls->alpn[i], protocol))
			return true;
	return false;
}

/* Checks the conditions <m> of a route that terminates TLS. */
static void routes_check_terminating(struct check *c, struct place at,
				     const struct lb_route_match *m)
{
	const struct lb_rule_config *rule = &c->config->rules[at.rule];
	const struct lb_sni_config *route = &rule->sni[at.route];
	const char *key = m->first_bytes_count       ? "first_bytes"
			  : m->first_bytes_hex_count ? "first_bytes_hex"
						     : "sends";

	for (size_t i = 0; i < m->alpn_count; i++)
		if (!routes_can_agree(route->has_tls ? &route->tls : &rule->tls, m->alpn[i]))
			routes_complain_at(c, LB_CONFIG_WARNING, at, "alpn", i,
					   "is never agreed with a client; add it to tls.alpn");
	if (route->has_tls && lb_match_needs_payload(m))
		routes_complain_at(c, LB_CONFIG_ERROR, at, key, NO_ITEM,
				   "is known only after the handshake, so it cannot select the "
				   "route's own tls; move tls to the rule");
}

static void routes_check_match(struct check *c, struct place at)
{
	const struct lb_rule_config *rule = &c->config->rules[at.rule];
	const struct lb_route_match *m = lb_route_match_at(&rule->sni[at.route], at.match);

	for (size_t i = 0; i < m->names_count; i++)
		if (!routes_is_name(m->names[i]))
			routes_refuse_name(c, &(struct name){m->names[i], at, i});
	if (m->first_bytes_at && !lb_match_texts_count(m))
		routes_complain_at(c, LB_CONFIG_WARNING, at, "first_bytes_at", NO_ITEM,
				   "does nothing without first_bytes or first_bytes_hex");
	if (lb_match_texts_count(m) && lb_match_sends(m) == 1u << LB_SENDS_NOTHING)
		routes_complain_at(c, LB_CONFIG_WARNING, at, "sends", NO_ITEM,
				   "no client matches: one that sends nothing has no first bytes");
	if (lb_config_route_terminates(rule, &rule->sni[at.route]))
		routes_check_terminating(c, at, m);
	else if ((m->names_count || m->alpn_count) && m->sends_count &&
		 !(lb_match_sends(m) & 1u << LB_SENDS_TLS))
		routes_complain_at(c, LB_CONFIG_WARNING, at, "sends", NO_ITEM,
				   "no client matches: only TLS clients have a name or alpn");
}

/* An empty list would ask nothing, and so give the route the clients that it should not get. */
static void routes_check_lists(struct check *c, struct place at)
{
	static const char *const keys[] = {"names",           "clients", "first_bytes",
					   "first_bytes_hex", "sends",   "match"};
	const struct lb_rule_config *rule = &c->config->rules[at.rule];
	const struct lb_yaml_node *home = lb_yaml_at(
		lb_yaml_get(lb_yaml_at(c->rules, at.rule), lb_config_routes_key(rule)), at.route);

	if (at.match)
		home = lb_yaml_at(lb_yaml_get(home, "match"), at.match - 1);
	for (size_t i = 0; i < LB_ARRAY_SIZE(keys); i++) {
		const struct lb_yaml_node *list = lb_yaml_get(home, keys[i]);

		if (list && list->kind == LB_YAML_SEQUENCE && !list->count)
			routes_complain_at(c, LB_CONFIG_ERROR, at, keys[i], NO_ITEM,
					   "is empty; leave the key out if it is no condition");
	}
}

static void routes_check_route(struct check *c, struct place at)
{
	const struct lb_rule_config *rule = &c->config->rules[at.rule];
	const struct lb_sni_config *route = &rule->sni[at.route];
	struct lb_rule_config part;

	if (!route->when.names_count && !lb_config_routes_by_order(rule))
		routes_complain_at(c, LB_CONFIG_ERROR, at, "names", NO_ITEM,
				   "missing; expected a list of host names");
	else if (!route->when.names_count && !route->name)
		routes_complain_at(
			c, LB_CONFIG_ERROR, at, "name", NO_ITEM,
			"missing; a route without names needs a name for logs and lbctl");
	if (route->refuse && route->backends_count)
		routes_complain_at(c, LB_CONFIG_ERROR, at, "backends", NO_ITEM,
				   "cannot be combined with refuse; remove one of them");
	lb_config_sni_route_as_rule(&part, rule, route);
	if (!route->refuse && lb_config_passes_tls(&part) && part.backend_tls.enabled)
		routes_complain_at(
			c, LB_CONFIG_WARNING, at, "backend_tls", NO_ITEM,
			"the backends get the client's TLS inside of another TLS; add tls, "
			"or write backend_tls: {enabled: false}");
	for (; at.match <= route->match_count; at.match++) {
		if (lb_config_routes_by_order(rule))
			routes_check_lists(c, at);
		routes_check_match(c, at);
	}
}

/* --- routes of one rule ----------------------------------------------------------------------- */

static int routes_by_text(const void *left, const void *right)
{
	const struct name *a = left, *b = right;
	int order = strcasecmp(a->text, b->text);

	if (!order && a->at.route != b->at.route)
		order = a->at.route < b->at.route ? -1 : 1;
	return order ? order : (a->index > b->index) - (a->index < b->index);
}

/*
 * Warns about names that no client reaches. A client is sent to the first route that has its server
 * name and one of its ALPN protocols.
 */
static void routes_check_reached(struct check *c, const struct name *names, size_t count)
{
	bool taken = false;

	for (size_t i = 0; i < count; i++) {
		const struct name *n = &names[i];

		if (i && strcasecmp(n->text, names[i - 1].text) != 0)
			taken = false;
		if (taken)
			routes_complain(
				c, LB_CONFIG_WARNING, n,
				"no client gets this route: an earlier route has this name");
		taken = taken || !c->config->rules[n->at.rule].sni[n->at.route].when.alpn_count;
	}
}

static int routes_check_names(struct check *c, size_t rule)
{
	const struct lb_rule_config *config = &c->config->rules[rule];
	LB_AUTO_FREE struct name *names = NULL;
	size_t count = 0;

	for (size_t i = 0; i < config->sni_count; i++)
		count += config->sni[i].when.names_count;
	names = calloc(count + 1, sizeof(*names));
	if (!names)
		return -ENOMEM;
	count = 0;
	for (size_t i = 0; i < config->sni_count; i++)
		for (size_t j = 0; j < config->sni[i].when.names_count; j++)
			names[count++] = (struct name){config->sni[i].when.names[j], {rule, i}, j};
	if (count)
		qsort(names, count, sizeof(*names), routes_by_text);
	routes_check_reached(c, names, count);
	return 0;
}

/* Returns the entry of `sni` for clients without a ClientHello. NULL: there is none. */
static const struct lb_sni_config *routes_find_for_plain(const struct lb_rule_config *rule)
{
	for (size_t i = 0; i < rule->sni_count; i++)
		for (size_t j = 0; j < rule->sni[i].when.names_count; j++)
			if (!strcmp(rule->sni[i].when.names[j], "*") &&
			    !rule->sni[i].when.alpn_count)
				return &rule->sni[i];
	return NULL;
}

/* Whether some names are refused, while clients without a ClientHello are not. */
static bool routes_refuses_only_names(const struct lb_rule_config *rule)
{
	const struct lb_sni_config *plain = routes_find_for_plain(rule);

	for (size_t i = 0; i < rule->sni_count; i++)
		if (rule->sni[i].refuse)
			return !plain || !plain->refuse;
	return false;
}

/* Returns what the rule lacks to serve a client that does not speak TLS. NULL: nothing. */
static const char *routes_lack_for_plain(const struct lb_rule_config *rule)
{
	static const char terminates[] = "a route for * that has tls: {enabled: false}";
	const struct lb_sni_config *plain = routes_find_for_plain(rule);

	if (!rule->sni_count || lb_config_routes_by_order(rule))
		return "sni";
	if (plain)
		return lb_config_route_terminates(rule, plain) ? terminates : NULL;
	if (rule->tls.enabled)
		return terminates;
	return rule->backends_count ? NULL : "backends, or a route for *";
}

static void routes_check_without_tls(struct check *c, size_t rule)
{
	const struct lb_rule_config *config = &c->config->rules[rule];
	const struct lb_yaml_node *where =
		lb_yaml_get_key(lb_yaml_at(c->rules, rule), "without_tls");
	char key[KEY_BYTES];

	if (config->without_tls == LB_WITHOUT_TLS_REFUSE)
		return;
	snprintf(key, sizeof(key), "rules[%zu].without_tls", rule);
	if (routes_lack_for_plain(config))
		lb_config_notices_add(c->notices, LB_CONFIG_WARNING, where->line, where->column,
				      key, "does nothing without %s",
				      routes_lack_for_plain(config));
	else if (config->without_tls == LB_WITHOUT_TLS_FORWARD_SILENT &&
		 routes_refuses_only_names(config))
		lb_config_notices_add(c->notices, LB_CONFIG_WARNING, where->line, where->column,
				      key,
				      "a client that pauses for timeouts.inspect_ms is served even "
				      "if a route refuses its name; write forward or refuse");
}

/* --- titles of rules and routes --------------------------------------------------------------- */

/* The title of a rule or a route in logs and metrics. */
struct title {
	char *text; /* owned */
	struct place at;
	bool is_route;
};

struct titles {
	struct title *all;
	size_t count;
};

static void routes_titles_free(struct titles *t)
{
	for (size_t i = 0; i < t->count; i++)
		free(t->all[i].text);
	free(t->all);
}

static int routes_add_title(struct titles *t, const struct lb_rule_config *rule,
			    const struct lb_sni_config *sni, struct place at)
{
	char *text = sni ? lb_config_sni_route_title(rule, sni) : strdup(rule->name);

	if (!text)
		return -ENOMEM;
	t->all[t->count++] = (struct title){.text = text, .at = at, .is_route = sni};
	return 0;
}

/* Sorts by title. For equal titles the rule comes first, then the order of the file counts. */
static int routes_by_title(const void *left, const void *right)
{
	const struct title *a = left, *b = right;
	int order = strcmp(a->text, b->text);

	if (!order && a->is_route != b->is_route)
		order = a->is_route ? 1 : -1;
	if (!order && a->at.rule != b->at.rule)
		order = a->at.rule < b->at.rule ? -1 : 1;
	return order ? order : (a->at.route > b->at.route) - (a->at.route < b->at.route);
}

static void routes_refuse_title(struct check *c, struct place at)
{
	const struct lb_sni_config *route = &c->config->rules[at.rule].sni[at.route];

	if (route->name)
		routes_complain_at(c, LB_CONFIG_ERROR, at, "name", NO_ITEM,
				   "another route or rule has the same name");
	else if (route->when.names_count)
		routes_complain_at(
			c, LB_CONFIG_ERROR, at, "names", 0,
			"another route or rule has the same name; give this one a `name`");
}

static int routes_check_titles(struct check *c, size_t count)
{
	LB_AUTO(routes_titles_free) struct titles t = {.all = calloc(count + 1, sizeof(*t.all))};
	int err = t.all ? 0 : -ENOMEM;

	for (size_t i = 0; i < c->config->rules_count && !err; i++) {
		const struct lb_rule_config *rule = &c->config->rules[i];

		err = routes_add_title(&t, rule, NULL, (struct place){.rule = i});
		for (size_t j = 0; j < rule->sni_count && !err; j++)
			err = routes_add_title(&t, rule, &rule->sni[j],
					       (struct place){.rule = i, .route = j});
	}
	if (err)
		return err;
	qsort(t.all, t.count, sizeof(*t.all), routes_by_title);
	for (size_t i = 1; i < t.count; i++)
		if (t.all[i].is_route && !strcmp(t.all[i].text, t.all[i - 1].text))
			routes_refuse_title(c, t.all[i].at);
	return 0;
}

int lb_config_check_routes(const struct lb_config *config, const struct lb_yaml_node *root,
			   struct lb_config_notices *notices)
{
	struct check c = {
		.config = config, .rules = lb_yaml_get(root, "rules"), .notices = notices};
	size_t count = config->rules_count;
	int err = 0;

	for (size_t i = 0; i < config->rules_count && !err; i++) {
		count += config->rules[i].sni_count;
		if (config->rules[i].is_skipped)
			continue;
		for (size_t j = 0; j < config->rules[i].sni_count; j++)
			routes_check_route(&c, (struct place){.rule = i, .route = j});
		routes_check_without_tls(&c, i);
		if (lb_config_routes_by_order(&config->rules[i]))
			lb_config_check_route_order(&config->rules[i], i, lb_yaml_at(c.rules, i),
						    notices);
		else
			err = routes_check_names(&c, i);
	}
	if (!err && count > RULES_MAX)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, c.rules->line, c.rules->column,
				      "rules", "expected at most %u rules and routes, found %zu",
				      RULES_MAX, count);
	return err || count == config->rules_count ? err : routes_check_titles(&c, count);
}
