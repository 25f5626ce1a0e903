/* SPDX-License-Identifier: MIT */
/* Compares two structs of one block, key by key, or a struct with the defaults. */
#include "config/schema/schema.h"

/* Space for a field of any scalar type. */
union any_value {
	char *string;
	uint64_t number;
	unsigned char bytes[64];
};

static const void *equal_field_of(const struct lb_schema_key *key, const void *base)
{
	return (const char *)base + key->offset;
}

bool lb_schema_is_default(const struct lb_schema_key *key, const void *base)
{
	union any_value def = {.bytes = {0}};
	bool equal;

	if (key->list)
		return lb_schema_list_count(key, base) == 0 && !lb_schema_list_has_flag(key, base);
	if (key->type == LB_SCHEMA_BLOCK) {
		for (size_t i = 0; i < key->block->count; i++) {
			if (!lb_schema_is_default(&key->block->keys[i], equal_field_of(key, base)))
				return false;
		}
		return true;
	}
	if (key->def && lb_schema_value_set_default(key, &def))
		return false;
	equal = lb_schema_value_equal(key, equal_field_of(key, base), &def);
	lb_schema_value_free(key, &def);
	return equal;
}

bool lb_schema_is_unused(const struct lb_schema_key *key, const void *base)
{
	if (key->rare && key->given_offset)
		return !*(const bool *)((const char *)base + key->given_offset);
	return key->rare && lb_schema_is_default(key, base);
}

static bool equal_items(const struct lb_schema_key *key, const void *a, const void *b)
{
	if (key->type == LB_SCHEMA_BLOCK)
		return lb_schema_is_equal(key->block, a, b);
	return lb_schema_value_equal(key, a, b);
}

bool lb_schema_is_key_equal(const struct lb_schema_key *key, const void *a, const void *b)
{
	size_t count;

	/* Such a key may hold a value that is derived from other keys. */
	if (key->given_offset && lb_schema_is_unused(key, a) && lb_schema_is_unused(key, b))
		return true;
	if (!key->list)
		return equal_items(key, equal_field_of(key, a), equal_field_of(key, b));
	count = lb_schema_list_count(key, a);
	if (count != lb_schema_list_count(key, b) ||
	    lb_schema_list_has_flag(key, a) != lb_schema_list_has_flag(key, b))
		return false;
	for (size_t i = 0; i < count; i++)
		if (!equal_items(key, lb_schema_list_item(key, a, i),
				 lb_schema_list_item(key, b, i)))
			return false;
	return true;
}

bool lb_schema_is_equal(const struct lb_schema_block *block, const void *a, const void *b)
{
	for (size_t i = 0; i < block->count; i++)
		if (!lb_schema_is_key_equal(&block->keys[i], a, b))
			return false;
	return true;
}
