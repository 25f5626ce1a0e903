/* SPDX-License-Identifier: MIT */
/* See config/defaults.h. Aliases share nodes, so no node is changed: merging makes new ones. */
#include "config/defaults.h"

#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "config/config.h"
#include "config/schema/schema.h"

/* Pairs of keys that exclude each other. */
static const char *const rivals[][2] = {
	{"password", "password_file"},
	{"send", "send_hex"},
	{"expect", "expect_hex"},
	{"steps", "send"},
	{"steps", "send_hex"},
	{"steps", "expect"},
	{"steps", "expect_hex"},
	{"steps", "expect_lacks"},
	{"steps", "expect_contains"},
	{"steps", "expect_pattern"},
	{"sni", "routes"},
};

/* Words of keys that hold for both protocols, which only TCP rules inherit. */
static const char *const tcp_words[][2] = {
	{"acceleration", "sockmap"}, {"on_down", "keep"}, {"refuse", "reset"}};

struct merger {
	struct lb_yaml *doc;
	bool udp;                 /* the protocol of the rule */
	size_t nodes, text_bytes; /* what all rules have inherited so far */
	int err;
};

static struct lb_yaml_node *defaults_new(struct merger *m, enum lb_yaml_kind kind,
					 const struct lb_yaml_node *at)
{
	struct lb_yaml_node *node = m->err ? NULL : lb_yaml_new(m->doc, kind, at);

	if (!node)
		m->err = -ENOMEM;
	return node;
}

static void defaults_add(struct merger *m, struct lb_yaml_node *node, struct lb_yaml_node *key,
			 struct lb_yaml_node *value)
{
	if (!m->err)
		m->err = lb_yaml_add(node, key, value);
}

/* --- one rule --------------------------------------------------------------------------------- */

/* Whether <node> has the same meaning as <word> for <key>, which takes words. */
static bool defaults_means(const struct lb_schema_key *key, const struct lb_yaml_node *node,
			   const char *word)
{
	int is = 0, meant = 0;

	return node && node->kind == LB_YAML_SCALAR && key->type == LB_SCHEMA_WORD &&
	       !lb_schema_value_parse(key, node->text, node->plain, &is) &&
	       !lb_schema_value_parse(key, word, true, &meant) && is == meant;
}

static bool defaults_holds(const struct merger *m, const struct lb_schema_key *key,
			   const struct lb_yaml_node *value)
{
	/* Few UDP servers read a header, and the others would take it for payload. */
	if (m->udp && !strcmp(key->name, "proxy_protocol"))
		return false;
	for (size_t i = 0; m->udp && i < LB_ARRAY_SIZE(tcp_words); i++)
		if (!strcmp(key->name, tcp_words[i][0]) &&
		    defaults_means(key, value, tcp_words[i][1]))
			return false;
	return !lb_schema_is_foreign(key, m->udp);
}

/* Whether the rule's mapping <own> leaves no room for an inherited <key> with <value>. */
static bool defaults_is_displaced(const struct lb_schema_key *key, const struct lb_yaml_node *value,
				  const struct lb_yaml_node *own)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(rivals); i++)
		for (size_t which = 0; which < 2; which++)
			if (!strcmp(key->name, rivals[i][which]) &&
			    lb_yaml_get(own, rivals[i][!which]))
				return true;
	/* An OCSP response is about one certificate. */
	if (!strcmp(key->name, "ocsp") && lb_yaml_get(own, "cert"))
		return true;
	/* A rule that names its own authorities must not lose them silently. */
	if (!strcmp(key->name, "client_auth") && defaults_means(key, value, "none") &&
	    lb_yaml_get(own, "client_ca"))
		return true;
	return lb_yaml_get(own, key->name) || (key->old_name && lb_yaml_get(own, key->old_name)) ||
	       (key->implied && own && own->count);
}

static bool defaults_can_merge(const struct lb_schema_key *key, const struct lb_yaml_node *value)
{
	return key && key->block && !key->list && value && value->kind == LB_YAML_MAPPING;
}

/* Returns the mapping <own>, which may be NULL, with what it inherits from <shared>. */
static struct lb_yaml_node *defaults_merge(struct merger *m, const struct lb_schema_block *block,
					   const struct lb_yaml_node *own,
					   const struct lb_yaml_node *shared)
{
	struct lb_yaml_node *merged = defaults_new(m, LB_YAML_MAPPING, own ? own : shared);

	for (size_t i = 0; own && i < own->count; i++) {
		const struct lb_schema_key *key = lb_schema_find(block, own->keys[i]->text);
		const struct lb_yaml_node *below = lb_yaml_get(shared, own->keys[i]->text);
		struct lb_yaml_node *value = own->items[i];

		if (defaults_can_merge(key, value) && defaults_can_merge(key, below) &&
		    defaults_holds(m, key, below))
			value = defaults_merge(m, key->block, value, below);
		defaults_add(m, merged, own->keys[i], value);
	}
	for (size_t i = 0; i < shared->count; i++) {
		const struct lb_schema_key *key = lb_schema_find(block, shared->keys[i]->text);
		struct lb_yaml_node *value = shared->items[i];

		if (!key || !defaults_holds(m, key, value) ||
		    defaults_is_displaced(key, value, own))
			continue;
		if (defaults_can_merge(key, value)) {
			value = defaults_merge(m, key->block, NULL, value);
		} else {
			m->nodes += value->weight;
			m->text_bytes += value->text_bytes;
		}
		defaults_add(m, merged, shared->keys[i], value);
	}
	return merged;
}

static struct lb_yaml_node *defaults_merge_rule(struct merger *m, struct lb_yaml_node *rule,
						const struct lb_yaml_node *shared)
{
	const struct lb_yaml_node *protocol = lb_yaml_get(rule, "protocol");

	if (rule->kind != LB_YAML_MAPPING)
		return rule;
	m->udp = defaults_means(lb_schema_find(&lb_schema_rule, "protocol"),
				protocol ? protocol : lb_yaml_get(shared, "protocol"), "udp");
	return defaults_merge(m, &lb_schema_rule, rule, shared);
}

static struct lb_yaml_node *defaults_merge_rules(struct merger *m, struct lb_yaml_node *rules,
						 const struct lb_yaml_node *shared,
						 struct lb_config_notices *notices)
{
	const bool one = rules->kind == LB_YAML_MAPPING;
	struct lb_yaml_node *merged;

	/* The reader refuses these. */
	if (rules->kind == LB_YAML_SCALAR ||
	    rules->count > lb_schema_find(&lb_schema_root, "rules")->items_max)
		return rules;
	merged = defaults_new(m, LB_YAML_SEQUENCE, rules);
	for (size_t i = 0; i < (one ? 1 : rules->count) && !m->err; i++) {
		defaults_add(m, merged, NULL,
			     defaults_merge_rule(m, one ? rules : rules->items[i], shared));
		if (m->nodes <= LB_YAML_NODES_MAX && m->text_bytes <= LB_YAML_TEXT_MAX)
			continue;
		lb_config_notices_add(
			notices, LB_CONFIG_ERROR, shared->line, shared->column, "defaults",
			"too large: more than %u values or %u bytes when written into "
			"every rule",
			LB_YAML_NODES_MAX, LB_YAML_TEXT_MAX);
		m->err = -EINVAL;
	}
	return merged;
}

/* --- the mapping itself ----------------------------------------------------------------------- */

static void defaults_note_tree(struct lb_config_notices *notices, const struct lb_yaml_node *node)
{
	notices->shared[notices->shared_count++] = lb_config_location(node->line, node->column);
	for (size_t i = 0; i < node->count; i++) {
		if (node->keys)
			defaults_note_tree(notices, node->keys[i]);
		defaults_note_tree(notices, node->items[i]);
	}
}

static int defaults_note_locations(struct lb_config_notices *notices,
				   const struct lb_yaml_node *shared)
{
	/* The weight counts all values, and each has at most one key. */
	notices->shared = calloc(shared->weight, 2 * sizeof(*notices->shared));
	if (!notices->shared)
		return -ENOMEM;
	defaults_note_tree(notices, shared);
	qsort(notices->shared, notices->shared_count, sizeof(*notices->shared),
	      lb_config_location_compare);
	return 0;
}

/* Returns <shared> without the keys that tell rules apart, and reports those. */
static struct lb_yaml_node *defaults_drop_identity(struct merger *m,
						   const struct lb_yaml_node *shared,
						   struct lb_config_notices *notices)
{
	struct lb_yaml_node *rest = defaults_new(m, LB_YAML_MAPPING, shared);

	for (size_t i = 0; i < shared->count; i++) {
		const struct lb_yaml_node *key = shared->keys[i];
		bool name = !strcmp(key->text, "name");

		if (name || !strcmp(key->text, "listen"))
			lb_config_notices_add(notices, LB_CONFIG_ERROR, key->line, key->column,
					      name ? "defaults.name" : "defaults.listen",
					      "cannot be shared; each rule needs its own");
		else
			defaults_add(m, rest, shared->keys[i], shared->items[i]);
	}
	return rest;
}

/* Beside `protocol: udp`, these two keys are meant for UDP rules, which do not inherit them. */
static void defaults_warn_of_udp(const struct lb_yaml_node *shared,
				 struct lb_config_notices *notices)
{
	static const char *const unshared[][3] = {
		{"on_down", "keep", "defaults.on_down"},
		{"proxy_protocol", "v2", "defaults.proxy_protocol"}};

	if (!defaults_means(lb_schema_find(&lb_schema_rule, "protocol"),
			    lb_yaml_get(shared, "protocol"), "udp"))
		return;
	for (size_t i = 0; i < LB_ARRAY_SIZE(unshared); i++) {
		const struct lb_yaml_node *value = lb_yaml_get(shared, unshared[i][0]);

		if (defaults_means(lb_schema_find(&lb_schema_rule, unshared[i][0]), value,
				   unshared[i][1]))
			lb_config_notices_add(
				notices, LB_CONFIG_WARNING, value->line, value->column,
				unshared[i][2],
				"UDP rules do not inherit this; write it into each of them");
	}
}

/*
 * Checks the keys and values of <shared>, also those that no rule inherits. It is read as a part
 * of a disabled mapping, where no key is required.
 */
static int defaults_check(struct lb_yaml_node *key, struct lb_yaml_node *shared,
			  struct lb_config_notices *notices)
{
	struct fields {
		bool enabled;
		struct lb_rule_config rule;
	} fields = {0};
	static const struct lb_schema_key rows[] = {
		{"enabled", .type = LB_SCHEMA_BOOL, .offset = offsetof(struct fields, enabled)},
		{"defaults", .type = LB_SCHEMA_BLOCK, .offset = offsetof(struct fields, rule),
		 .block = &lb_schema_rule},
	};
	static const struct lb_schema_block block = {.keys = rows, .count = LB_ARRAY_SIZE(rows)};
	struct lb_yaml_node enabled = {.text = (char[]){"enabled"}, .plain = true};
	struct lb_yaml_node off = {.text = (char[]){"false"}, .plain = true};
	struct lb_yaml_node *keys[] = {&enabled, key}, *items[] = {&off, shared};
	const struct lb_yaml_node around = {
		.kind = LB_YAML_MAPPING, .keys = keys, .items = items, .count = 2};
	int r = lb_schema_read(&block, &around, &fields, notices);

	lb_schema_free(&block, &fields);
	return r;
}

int lb_config_defaults_apply(struct lb_yaml *doc, struct lb_config_notices *notices)
{
	const struct lb_yaml_node *old = doc->root;
	struct lb_yaml_node *key = NULL, *shared = NULL, *root;
	struct merger m = {.doc = doc};

	for (size_t i = 0; old->kind == LB_YAML_MAPPING && i < old->count; i++) {
		if (!strcmp(old->keys[i]->text, "defaults")) {
			key = old->keys[i];
			shared = old->items[i];
		}
	}
	/* The reader refuses what is no mapping. */
	if (!shared || shared->kind != LB_YAML_MAPPING)
		return 0;
	m.err = defaults_note_locations(notices, shared);
	shared = defaults_drop_identity(&m, shared, notices);
	if (!m.err)
		defaults_warn_of_udp(shared, notices);
	if (!m.err)
		m.err = defaults_check(key, shared, notices);
	root = defaults_new(&m, LB_YAML_MAPPING, old);
	for (size_t i = 0; i < old->count && !m.err; i++) {
		struct lb_yaml_node *value = old->items[i];

		if (!strcmp(old->keys[i]->text, "rules"))
			value = defaults_merge_rules(&m, value, shared, notices);
		if (old->keys[i] != key)
			defaults_add(&m, root, old->keys[i], value);
	}
	if (!m.err)
		doc->root = root;
	return m.err;
}
