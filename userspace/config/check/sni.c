/* SPDX-License-Identifier: MIT */
/*
 * Checks whether SNI routes have distinct names, for clients and in logs, and whether their rule
 * leaves TLS to the backends.
 */
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/cleanup.h"
#include "config/check/check.h"

#define KEY_BYTES 96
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

/* A server name in a route, and its position in the file. */
struct name {
	const char *text;
	size_t rule, route, index;
};

static void sni_complain(struct check *c, enum lb_config_severity severity, const struct name *at,
			 const char *text)
{
	const struct lb_yaml_node *route =
		lb_yaml_at(lb_yaml_get(lb_yaml_at(c->rules, at->rule), "sni"), at->route);
	const struct lb_yaml_node *where = lb_yaml_at(lb_yaml_get(route, "names"), at->index);
	char key[KEY_BYTES];

	snprintf(key, sizeof(key), "rules[%zu].sni[%zu].names[%zu]", at->rule, at->route,
		 at->index);
	lb_config_notices_add(c->notices, severity, where->line, where->column, key, "%s", text);
}

/* --- one name --------------------------------------------------------------------------------- */

/*
 * True when the <len> bytes of <text> may be a part of a host name. Underscores are allowed: some
 * host names have them, although the standards do not allow it.
 */
static bool sni_is_piece(const char *text, size_t len)
{
	for (size_t i = 0; i < len; i++)
		if (text[i] == '.' ? text[i + 1] == '.'
				   : !isalnum((unsigned char)text[i]) && !strchr("-_", text[i]))
			return false;
	return len;
}

static bool sni_is_host(const char *text, size_t len)
{
	return sni_is_piece(text, len) && text[0] != '.' && text[len - 1] != '.';
}

static bool sni_is_name(const char *text)
{
	size_t len = strlen(text);

	if (!strncmp(text, "**", 2))
		return sni_is_piece(text + 2, len - 2) && text[len - 1] != '.';
	if (!strncmp(text, "*.", 2))
		return sni_is_host(text + 2, len - 2);
	if (len > 2 && !strcmp(text + len - 2, "**"))
		return sni_is_piece(text, len - 2) && text[0] != '.';
	return !strcmp(text, "*") || sni_is_host(text, len);
}

/* Reports a wrong name, with our spelling of what it means to nginx or a shell. */
static void sni_refuse_name(struct check *c, const struct name *n)
{
	const char *name = n->text;
	size_t len = strlen(name);
	char hint[320] = "", text[400];

	if (name[0] == '~')
		snprintf(hint, sizeof(hint), "; regular expressions are not supported");
	else if (name[0] == '.' && sni_is_host(name + 1, len - 1))
		snprintf(hint, sizeof(hint), "; write [%.128s, \"**%.128s\"]", name + 1, name);
	else if (name[0] == '*' && sni_is_host(name + 1, len - 1))
		snprintf(hint, sizeof(hint), "; write \"*%s\"", name);
	else if (name[0] != '.' && name[len - 1] == '*' && sni_is_piece(name, len - 1))
		snprintf(hint, sizeof(hint), "; write %s*", name);
	snprintf(text, sizeof(text),
		 "expected a host name, *.example.org, **.example.org, mail.** or *%s", hint);
	sni_complain(c, LB_CONFIG_ERROR, n, text);
}

/* --- routes of one rule ----------------------------------------------------------------------- */

static int sni_by_text(const void *left, const void *right)
{
	const struct name *a = left, *b = right;
	int order = strcasecmp(a->text, b->text);

	if (!order && a->route != b->route)
		order = a->route < b->route ? -1 : 1;
	return order ? order : (a->index > b->index) - (a->index < b->index);
}

/*
 * Warns about names that no client reaches. A client is sent to the first route that has its server
 * name and one of its ALPN protocols.
 */
static void sni_check_reached(struct check *c, const struct name *names, size_t count)
{
	bool taken = false;

	for (size_t i = 0; i < count; i++) {
		const struct name *n = &names[i];

		if (i && strcasecmp(n->text, names[i - 1].text) != 0)
			taken = false;
		if (taken)
			sni_complain(c, LB_CONFIG_WARNING, n,
				     "no client gets this route: an earlier route has this name");
		taken = taken || !c->config->rules[n->rule].sni[n->route].alpn_count;
	}
}

static int sni_check_names(struct check *c, size_t rule)
{
	const struct lb_rule_config *config = &c->config->rules[rule];
	LB_AUTO_FREE struct name *names = NULL;
	size_t count = 0;

	for (size_t i = 0; i < config->sni_count; i++)
		count += config->sni[i].names_count;
	names = calloc(count + 1, sizeof(*names));
	if (!names)
		return -ENOMEM;
	count = 0;
	for (size_t i = 0; i < config->sni_count; i++) {
		for (size_t j = 0; j < config->sni[i].names_count; j++) {
			struct name n = {config->sni[i].names[j], rule, i, j};

			names[count++] = n;
			if (!sni_is_name(n.text))
				sni_refuse_name(c, &n);
		}
	}
	if (count)
		qsort(names, count, sizeof(*names), sni_by_text);
	sni_check_reached(c, names, count);
	return 0;
}

static void sni_check_passes_through(struct check *c, size_t rule)
{
	const struct lb_rule_config *config = &c->config->rules[rule];
	const struct lb_yaml_node *where = lb_yaml_get_key(lb_yaml_at(c->rules, rule), "sni");
	char key[KEY_BYTES];

	if (!config->sni_count || (!config->tls.enabled && !config->backend_tls.enabled))
		return;
	snprintf(key, sizeof(key), "rules[%zu].sni", rule);
	lb_config_notices_add(c->notices, LB_CONFIG_ERROR, where->line, where->column, key,
			      "cannot be combined with %s: a rule either routes TLS by name "
			      "without decrypting it, or handles TLS itself",
			      config->tls.enabled ? "tls" : "backend_tls");
}

/* Whether a client without a name and without ALPN finds backends in the rule. */
static bool sni_serves_nameless(const struct lb_rule_config *rule)
{
	for (size_t i = 0; i < rule->sni_count; i++)
		for (size_t j = 0; j < rule->sni[i].names_count; j++)
			if (!strcmp(rule->sni[i].names[j], "*") && !rule->sni[i].alpn_count)
				return true;
	return rule->backends_count;
}

static void sni_check_without_tls(struct check *c, size_t rule)
{
	const struct lb_rule_config *config = &c->config->rules[rule];
	const struct lb_yaml_node *where =
		lb_yaml_get_key(lb_yaml_at(c->rules, rule), "without_tls");
	char key[KEY_BYTES];

	if (config->without_tls == LB_WITHOUT_TLS_REFUSE ||
	    (config->sni_count && sni_serves_nameless(config)))
		return;
	snprintf(key, sizeof(key), "rules[%zu].without_tls", rule);
	lb_config_notices_add(c->notices, LB_CONFIG_WARNING, where->line, where->column, key,
			      "does nothing without %s",
			      config->sni_count ? "backends, or a route for *" : "sni");
}

/* --- titles of rules and routes --------------------------------------------------------------- */

/* The title of a rule or a route in logs and metrics. */
struct title {
	char *text; /* owned */
	struct name at;
	bool is_route;
};

struct titles {
	struct title *all;
	size_t count;
};

static void sni_titles_free(struct titles *t)
{
	for (size_t i = 0; i < t->count; i++)
		free(t->all[i].text);
	free(t->all);
}

static int sni_add_title(struct titles *t, const struct lb_rule_config *rule,
			 const struct lb_sni_config *sni, struct name at)
{
	char *text = sni ? lb_config_sni_route_title(rule, sni) : strdup(rule->name);

	if (!text)
		return -ENOMEM;
	t->all[t->count++] = (struct title){.text = text, .at = at, .is_route = sni};
	return 0;
}

/* Sorts by title. For equal titles the rule comes first, then the order of the file counts. */
static int sni_by_title(const void *left, const void *right)
{
	const struct title *a = left, *b = right;
	int order = strcmp(a->text, b->text);

	if (!order && a->is_route != b->is_route)
		order = a->is_route ? 1 : -1;
	if (!order && a->at.rule != b->at.rule)
		order = a->at.rule < b->at.rule ? -1 : 1;
	return order ? order : (a->at.route > b->at.route) - (a->at.route < b->at.route);
}

static int sni_check_titles(struct check *c, size_t count)
{
	LB_AUTO(sni_titles_free) struct titles t = {.all = calloc(count + 1, sizeof(*t.all))};
	int err = t.all ? 0 : -ENOMEM;

	for (size_t i = 0; i < c->config->rules_count && !err; i++) {
		const struct lb_rule_config *rule = &c->config->rules[i];

		err = sni_add_title(&t, rule, NULL, (struct name){.rule = i});
		for (size_t j = 0; j < rule->sni_count && !err; j++)
			err = sni_add_title(&t, rule, &rule->sni[j],
					    (struct name){.rule = i, .route = j});
	}
	if (err)
		return err;
	qsort(t.all, t.count, sizeof(*t.all), sni_by_title);
	for (size_t i = 1; i < t.count; i++)
		if (t.all[i].is_route && !strcmp(t.all[i].text, t.all[i - 1].text))
			sni_complain(
				c, LB_CONFIG_ERROR, &t.all[i].at,
				"another route or rule has the same name; give this one a `name`");
	return 0;
}

int lb_config_check_sni(const struct lb_config *config, const struct lb_yaml_node *root,
			struct lb_config_notices *notices)
{
	struct check c = {
		.config = config, .rules = lb_yaml_get(root, "rules"), .notices = notices};
	size_t count = config->rules_count;
	int err = 0;

	for (size_t i = 0; i < config->rules_count && !err; i++) {
		count += config->rules[i].sni_count;
		sni_check_passes_through(&c, i);
		sni_check_without_tls(&c, i);
		err = sni_check_names(&c, i);
	}
	if (!err && count > RULES_MAX)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, c.rules->line, c.rules->column,
				      "rules", "expected at most %u rules and routes, found %zu",
				      RULES_MAX, count);
	return err ? err : sni_check_titles(&c, count);
}
