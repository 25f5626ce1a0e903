/* SPDX-License-Identifier: MIT */
/* See config/defaults.h. Aliases share nodes, so no node is changed: merging makes new ones. */
#include "config/defaults.h"

#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "config/inherit.h"
#include "config/schema/schema.h"

/* So many entries of a deny list in `defaults` are sought in a rule's own list. */
#define DROPPED_SAMPLE 64

static struct lb_yaml_node *defaults_merge_rules(struct lb_merger *m, struct lb_yaml_node *rules,
						 const struct lb_yaml_node *shared,
						 struct lb_config_notices *notices)
{
	const bool one = rules->kind == LB_YAML_MAPPING;
	struct lb_yaml_node *merged;

	/* The reader refuses these. */
	if (rules->kind == LB_YAML_SCALAR ||
	    rules->count > lb_schema_find(&lb_schema_root, "rules")->items_max)
		return rules;
	merged = lb_merger_new(m, LB_YAML_SEQUENCE, rules);
	for (size_t i = 0; i < (one ? 1 : rules->count) && !m->err; i++) {
		lb_merger_add(m, merged, NULL,
			      lb_inherit_rule(m, one ? rules : rules->items[i], shared));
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

/* Returns an entry of the list <shared> that <own> lacks, or NULL. A sample bounds the time. */
static const char *defaults_find_dropped(const struct lb_yaml_node *own,
					 const struct lb_yaml_node *shared)
{
	const struct lb_yaml_node *entry, *other;

	for (size_t i = 0; i < DROPPED_SAMPLE && (entry = lb_yaml_at(shared, i)); i++) {
		if (entry->kind != LB_YAML_SCALAR)
			continue;
		for (size_t k = 0; (other = lb_yaml_at(own, k)); k++)
			if (other->kind == LB_YAML_SCALAR && !strcmp(other->text, entry->text))
				break;
		if (!other)
			return entry->text;
	}
	return NULL;
}

/* HAProxy would refuse the clients of both lists. An empty list shows that none is meant. */
static void defaults_warn_of_dropped(const struct lb_yaml_node *rule,
				     const struct lb_yaml_node *shared, const char *path,
				     struct lb_config_notices *notices)
{
	static const char *const lists[] = {"deny_list", "deny_list_file"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(lists); i++) {
		const struct lb_yaml_node *own = lb_yaml_get(rule, lists[i]);
		const char *dropped = defaults_find_dropped(own, lb_yaml_get(shared, lists[i]));
		char key[64];

		if (!dropped || !lb_yaml_at(own, 0))
			continue;
		snprintf(key, sizeof(key), "%s.%s", path, lists[i]);
		lb_config_notices_add(notices, LB_CONFIG_WARNING, own->line, own->column, key,
				      "replaces the list in defaults, so %s no longer applies",
				      dropped);
	}
}

/* <written> and <merged> are the top level before and after the merge. */
static void defaults_warn_of_defeats(const struct lb_yaml_node *written,
				     const struct lb_yaml_node *merged,
				     struct lb_config_notices *notices)
{
	const struct lb_yaml_node *own = lb_yaml_get(written, "rules"),
				  *all = lb_yaml_get(merged, "rules");
	char path[32];

	for (size_t i = 0; lb_yaml_at(own, i); i++) {
		if (lb_yaml_at(own, i)->known)
			continue;
		snprintf(path, sizeof(path), "rules[%zu]", i);
		lb_inherit_warn(lb_yaml_at(own, i), lb_yaml_at(all, i), path, notices);
		defaults_warn_of_dropped(lb_yaml_at(own, i), lb_yaml_get(written, "defaults"), path,
					 notices);
	}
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
static struct lb_yaml_node *defaults_drop_identity(struct lb_merger *m,
						   const struct lb_yaml_node *shared,
						   struct lb_config_notices *notices)
{
	struct lb_yaml_node *rest = lb_merger_new(m, LB_YAML_MAPPING, shared);

	for (size_t i = 0; i < shared->count; i++) {
		const struct lb_yaml_node *key = shared->keys[i];
		bool name = !strcmp(key->text, "name");

		if (name || !strcmp(key->text, "listen"))
			lb_config_notices_add(notices, LB_CONFIG_ERROR, key->line, key->column,
					      name ? "defaults.name" : "defaults.listen",
					      "cannot be shared; each rule needs its own");
		else
			lb_merger_add(m, rest, shared->keys[i], shared->items[i]);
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

	if (!lb_schema_means(lb_schema_find(&lb_schema_rule, "protocol"),
			     lb_yaml_get(shared, "protocol"), "udp"))
		return;
	for (size_t i = 0; i < LB_ARRAY_SIZE(unshared); i++) {
		const struct lb_yaml_node *value = lb_yaml_get(shared, unshared[i][0]);

		if (lb_schema_means(lb_schema_find(&lb_schema_rule, unshared[i][0]), value,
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
	struct lb_merger m = {.doc = doc};

	for (size_t i = 0; old->kind == LB_YAML_MAPPING && i < old->count; i++) {
		if (!strcmp(old->keys[i]->text, "defaults")) {
			key = old->keys[i];
			shared = old->items[i];
		}
	}
	/* The reader refuses what is no mapping. */
	if (!shared || shared->kind != LB_YAML_MAPPING) {
		defaults_warn_of_defeats(old, old, notices);
		return 0;
	}
	m.err = defaults_note_locations(notices, shared);
	shared = defaults_drop_identity(&m, shared, notices);
	if (!m.err)
		defaults_warn_of_udp(shared, notices);
	if (!m.err)
		m.err = defaults_check(key, shared, notices);
	root = lb_merger_new(&m, LB_YAML_MAPPING, old);
	for (size_t i = 0; i < old->count && !m.err; i++) {
		struct lb_yaml_node *value = old->items[i];

		if (!strcmp(old->keys[i]->text, "rules"))
			value = defaults_merge_rules(&m, value, shared, notices);
		if (old->keys[i] != key)
			lb_merger_add(&m, root, old->keys[i], value);
	}
	if (m.err)
		return m.err;
	defaults_warn_of_defeats(old, root, notices);
	doc->root = root;
	return 0;
}
