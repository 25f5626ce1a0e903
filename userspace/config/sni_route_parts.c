/* SPDX-License-Identifier: MIT */
/* See config/sni_route_parts.h. Decides which messages are shown, and under which key. */
#include "config/sni_route_parts.h"

#include <string.h>

#include "base/cleanup.h"
#include "config/inherit.h"
#include "config/sni_routes.h"

#define KEY_BYTES 256
#define NO_EFFECT "does nothing"

/* The messages of the rule itself, and what its routes say to each. */
struct verdicts {
	struct lb_config_notices said;
	struct {
		bool repeated; /* a route has the same message */
		bool refuted;  /* a route inherits the key, and does not have the message */
	} of[LB_CONFIG_ERRORS_KEPT + LB_CONFIG_WARNINGS_KEPT];
};

/* Returns the path of the message's key below its rule; "": there is none. */
static const char *parts_path_of(const struct lb_config_notice *n)
{
	const char *dot = n->key ? strchr(n->key, '.') : NULL;

	return dot ? dot + 1 : "";
}

/* Returns the key of routes with which the path of <n> begins. NULL: only rules have that key. */
static const struct lb_schema_key *parts_key_of(const struct lb_config_notice *n)
{
	const char *path = parts_path_of(n);
	const struct lb_schema_key *key;
	char name[KEY_BYTES];

	snprintf(name, sizeof(name), "%.*s", (int)strcspn(path, ".["), path);
	key = lb_schema_find(&lb_schema_sni_route, name);
	return key && (lb_schema_is_inherited(key) || !strcmp(name, "backends")) ? key : NULL;
}

static bool parts_is_in_tree(const struct lb_config_notice *n, const struct lb_yaml_node *tree)
{
	for (size_t i = 0; tree && i < tree->count; i++)
		if (parts_is_in_tree(n, tree->items[i]) ||
		    (tree->keys && parts_is_in_tree(n, tree->keys[i])))
			return true;
	return tree && tree->line == n->line && tree->column == n->column;
}

/* Whether <n> points into a key of the mapping <home> that routes inherit. */
static bool parts_is_in_setting(const struct lb_config_notice *n, const struct lb_yaml_node *home)
{
	const struct lb_schema_key *key = parts_key_of(n);

	return key && lb_schema_is_inherited(key) &&
	       (parts_is_in_tree(n, lb_yaml_get_key(home, key->name)) ||
		parts_is_in_tree(n, lb_yaml_get(home, key->name)));
}

static bool parts_is_about_no_effect(const struct lb_config_notice *n)
{
	return n->severity == LB_CONFIG_WARNING && !strncmp(n->text, NO_EFFECT, strlen(NO_EFFECT));
}

static bool parts_has(const struct lb_config_notices *all, const struct lb_config_notice *n)
{
	for (const struct lb_config_notice *m = all->items; m && m < all->items + all->count; m++)
		if (m->line == n->line && m->column == n->column && !strcmp(m->text, n->text))
			return true;
	return false;
}

static void parts_pass_on(struct lb_config_notices *to, const struct lb_config_notice *n,
			  const char *key)
{
	lb_config_notices_add(to, n->severity, n->line, n->column, key, "%s", n->text);
}

/* Passes on what <from> has only counted. No error may get lost. */
static void parts_pass_on_counts(struct lb_config_notices *to, const struct lb_config_notices *from)
{
	if (from->errors > LB_CONFIG_ERRORS_KEPT)
		to->errors += from->errors - LB_CONFIG_ERRORS_KEPT;
	if (from->warnings > LB_CONFIG_WARNINGS_KEPT)
		to->warnings += from->warnings - LB_CONFIG_WARNINGS_KEPT;
	to->out_of_memory |= from->out_of_memory;
}

/* Notes what a route, with the node <merged> and the messages <own>, says to those of its rule. */
static void parts_judge(struct verdicts *v, const struct lb_config_notices *own,
			const struct lb_yaml_node *merged)
{
	for (size_t i = 0; i < v->said.count; i++) {
		const struct lb_config_notice *n = &v->said.items[i];

		if (parts_has(own, n))
			v->of[i].repeated = true;
		else if (parts_is_about_no_effect(n) && parts_is_in_setting(n, merged))
			v->of[i].refuted = true;
	}
}

/* Passes on the messages <own> of the route at <path>. <node> is its rule in the tree. */
static void parts_report_route(struct lb_config_notices *to, const struct verdicts *v,
			       const struct lb_config_notices *own, const struct lb_yaml_node *node,
			       const char *path)
{
	char key[KEY_BYTES];

	for (size_t i = 0; i < own->count; i++) {
		const struct lb_config_notice *n = &own->items[i];

		if (!parts_key_of(n) || (parts_is_in_setting(n, node) &&
					 (parts_has(&v->said, n) || parts_is_about_no_effect(n))))
			continue;
		snprintf(key, sizeof(key), "%s.%s", path, parts_path_of(n));
		parts_pass_on(to, n, key);
	}
	parts_pass_on_counts(to, own);
}

/* <serves>: some backends have exactly the rule's settings. */
static void parts_report_rule(struct lb_config_notices *to, const struct verdicts *v,
			      const struct lb_yaml_node *node, bool serves)
{
	for (size_t i = 0; i < v->said.count; i++) {
		const struct lb_config_notice *n = &v->said.items[i];
		bool harms_nothing = !serves && !v->of[i].repeated &&
				     n->severity == LB_CONFIG_WARNING &&
				     !parts_is_about_no_effect(n) && parts_is_in_setting(n, node);

		if (!v->of[i].refuted && !harms_nothing)
			parts_pass_on(to, n, n->key);
	}
	parts_pass_on_counts(to, &v->said);
}

void lb_config_each_part(struct lb_rule_config *rule, size_t index, const struct lb_yaml_node *node,
			 struct lb_config_notices *notices, lb_config_part_fn fn, void *arg)
{
	struct verdicts v = {};
	bool serves = rule->backends_count || !rule->sni_count;

	if (rule->is_skipped)
		return;
	fn(arg, rule, index, node, &v.said);
	for (size_t i = 0; i < rule->sni_count; i++) {
		LB_AUTO(lb_config_notices_fini) struct lb_config_notices own = {0};
		const struct lb_yaml_node *merged;
		struct lb_rule_config part;
		LB_AUTO(lb_yaml_free) struct lb_yaml *space = NULL;
		char path[KEY_BYTES / 4];

		serves = serves || !rule->sni[i].has_settings;
		if (!rule->sni[i].has_settings)
			continue;
		merged = lb_inherit_route(&space, rule, node, i);
		notices->out_of_memory |= !merged;
		if (!merged)
			break;
		lb_config_sni_route_as_rule(&part, rule, &rule->sni[i]);
		fn(arg, &part, index, merged, &own);
		lb_config_sni_route_keep(&rule->sni[i], &part);
		parts_judge(&v, &own, merged);
		snprintf(path, sizeof(path), "rules[%zu].%s[%zu]", index,
			 lb_config_routes_key(rule), i);
		parts_report_route(notices, &v, &own, node, path);
	}
	parts_report_rule(notices, &v, node, serves);
	lb_config_notices_fini(&v.said);
}
