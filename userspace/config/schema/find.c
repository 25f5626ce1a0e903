/* SPDX-License-Identifier: MIT */
/* Finds the row of a key and its field in a struct, and walks over all blocks in order. */
#include <string.h>

#include "config/schema/schema.h"

#define PATH_BYTES 160

/* The first letter tells most names apart, without a call. */
static bool find_is_named(const char *own, const char *name)
{
	return own && own[0] == name[0] && !strcmp(own, name);
}

const struct lb_schema_key *lb_schema_find(const struct lb_schema_block *block, const char *name)
{
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];

		if (find_is_named(key->name, name) || find_is_named(key->old_name, name))
			return key;
	}
	return NULL;
}

const struct lb_yaml_node *lb_schema_get(const struct lb_yaml_node *map,
					 const struct lb_schema_key *key)
{
	const struct lb_yaml_node *value = lb_yaml_get(map, key->name);

	return value || !key->old_name ? value : lb_yaml_get(map, key->old_name);
}

bool lb_schema_is_disabled(const struct lb_schema_block *block, const void *base)
{
	const struct lb_schema_key *key = lb_schema_find(block, "enabled");

	return key && !*(const bool *)((const char *)base + key->offset);
}

bool lb_schema_list_has_flag(const struct lb_schema_key *key, const void *base)
{
	return key->flag && *(const bool *)((const char *)base + key->flag_offset);
}

const char *lb_schema_list_rival(const struct lb_schema_key *key, const void *base)
{
	const char *owner = NULL;

	if (key->owner_offset)
		memcpy(&owner, (const char *)base + key->owner_offset, sizeof(owner));
	return owner && strcmp(owner, key->name) != 0 ? owner : NULL;
}

size_t lb_schema_list_count(const struct lb_schema_key *key, const void *base)
{
	if (lb_schema_list_rival(key, base))
		return 0;
	return *(const size_t *)(const void *)((const char *)base + key->count_offset);
}

void *lb_schema_list_item(const struct lb_schema_key *key, const void *base, size_t i)
{
	char *items;

	/*
	 * The field points to items of another type, so it must not be read through a char **.
	 * Copying its bytes is allowed.
	 */
	memcpy(&items, (const char *)base + key->offset, sizeof(items));
	return items + i * key->item_size;
}

static void find_walk(const struct lb_schema_block *block, const char *path, lb_schema_block_fn fn,
		      FILE *out)
{
	fn(block, path, out);
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];
		char below[PATH_BYTES];

		/* The blocks that an SNI route inherits have been visited with the rule. */
		if (key->type != LB_SCHEMA_BLOCK || lb_schema_is_inherited(key))
			continue;
		snprintf(below, sizeof(below), "%s%s%s%s", path, path[0] ? "." : "", key->name,
			 key->list ? "[]" : "");
		find_walk(key->block, below, fn, out);
	}
}

void lb_schema_each_block(lb_schema_block_fn fn, FILE *out)
{
	find_walk(&lb_schema_root, "", fn, out);
}
