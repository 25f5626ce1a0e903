/* SPDX-License-Identifier: MIT */
/* See config/merge_keys.h. Messages name only keys of the schema: other text may be secret. */
#include "config/merge_keys.h"

#include <string.h>

#include "config/schema/schema.h"

#define PATH_BYTES 160
#define LOST_BYTES 200

/* Whether <own> plainly means to replace <loser>: it is empty or off, or another kind of check. */
static bool merged_is_deliberate(const struct lb_schema_block *block,
				 const struct lb_yaml_node *own, const struct lb_yaml_node *loser)
{
	const struct lb_yaml_node *is = lb_yaml_get(own, "protocol");
	const struct lb_yaml_node *was = lb_yaml_get(loser, "protocol");

	return !own->count || lb_schema_is_switched_off(block, own) ||
	       (is && was && is->text && was->text && strcmp(is->text, was->text) != 0);
}

/* Whether the value of <key> in a replaced mapping is the one that holds without it. */
static bool merged_is_default(const struct lb_schema_key *key, const struct lb_yaml_node *value)
{
	return key->implied || (key->def && value->text && !strcmp(value->text, key->def));
}

/* Appends the keys that <loser> has and <own> lacks to <lost>, each with <prefix> and a comma. */
static void merged_list_lost(const struct lb_schema_block *block, const struct lb_yaml_node *own,
			     const struct lb_yaml_node *loser, const char *prefix, char *lost)
{
	if (own->kind != LB_YAML_MAPPING || merged_is_deliberate(block, own, loser))
		return;
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];
		const struct lb_yaml_node *is = lb_schema_get(own, key),
					  *was = lb_schema_get(loser, key);
		char name[PATH_BYTES];
		size_t used = strlen(lost);

		if (!was || merged_is_default(key, was))
			continue;
		snprintf(name, sizeof(name), "%s%s%s", prefix, key->name, is ? "." : ", ");
		if (is && key->block && !key->list)
			merged_list_lost(key->block, is, was, name, lost);
		else if (!is && used + strlen(name) < LOST_BYTES && !strstr(lost, name))
			memcpy(lost + used, name, strlen(name) + 1);
	}
}

static void merged_warn(const struct lb_schema_block *block, struct lb_yaml_node *key,
			const struct lb_yaml_node *own, const char *path,
			struct lb_config_notices *notices)
{
	char lost[LOST_BYTES] = "";

	for (size_t i = 0; i < key->replaced->count; i++)
		merged_list_lost(block, own, key->replaced->items[i], "", lost);
	/* Several rules may share the key. */
	key->replaced = NULL;
	if (!*lost)
		return;
	lb_config_notices_add(
		notices, LB_CONFIG_WARNING, key->line, key->column, path,
		"replaces the whole mapping that << brings, and so drops %.*s; to keep "
		"all, give that mapping an anchor and write `%s: {<<: *anchor, ..}`%s",
		(int)strlen(lost) - 2, lost, key->text,
		strncmp(path, "rules[", strlen("rules[")) == 0
			? ", or move it to the top-level `defaults`"
			: "");
}

static void merged_walk(const struct lb_schema_block *block, const struct lb_yaml_node *map,
			const char *prefix, struct lb_config_notices *notices)
{
	for (size_t i = 0; map->kind == LB_YAML_MAPPING && i < map->count; i++) {
		const struct lb_schema_key *key = lb_schema_find(block, map->keys[i]->text);
		const struct lb_yaml_node *value = map->items[i];
		const struct lb_schema_block *below;
		char path[PATH_BYTES];

		if (!key || !key->block)
			continue;
		below = key->block->count ? key->block : &lb_schema_rule;
		for (size_t j = 0; value->kind == LB_YAML_SEQUENCE && j < value->count; j++) {
			snprintf(path, sizeof(path), "%s%s[%zu].", prefix, key->name, j);
			merged_walk(below, value->items[j], path, notices);
		}
		snprintf(path, sizeof(path), "%s%s", prefix, key->name);
		if (map->keys[i]->replaced && !key->list)
			merged_warn(below, map->keys[i], value, path, notices);
		snprintf(path, sizeof(path), "%s%s.", prefix, key->name);
		merged_walk(below, value, path, notices);
	}
}

void lb_config_merge_keys_check(struct lb_yaml *doc, struct lb_config_notices *notices)
{
	const struct lb_yaml_node *node = doc->all;

	/* In most files, nothing has been replaced. */
	while (node && !node->replaced)
		node = node->next;
	if (node)
		merged_walk(&lb_schema_root, doc->root, "", notices);
}
