/* SPDX-License-Identifier: MIT */
/*
 * Writes docs/lb.schema.json, the table of schema/ as a JSON schema (draft 7) for editors of YAML.
 * The schema must accept every file that the program accepts. The program also checks what a schema
 * cannot: rules that join several keys, and the range of numbers with a unit or in quotes.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "config/schema/schema.h"

#define PORT   "[1-9][0-9]{0,4}"
#define NUMBER "(0|[1-9][0-9]*)"
#define IPV6   "\\[[0-9A-Fa-f:.]+\\]"
#define SIZES  "(B|[KMGT]iB|[kMGT]B)"
#define TIMES  "(ms|s|min|m|h|d)"
#define STATUS "[1-5][0-9][0-9]"

/* Patterns for the types that are written as text of a certain form. */
static const char *const patterns[] = {
	[LB_SCHEMA_MS] = "^" NUMBER "( ?" TIMES ")?$",
	[LB_SCHEMA_BYTES] = "^" NUMBER "( ?" SIZES ")?$",
	[LB_SCHEMA_HEX] = "^ *([0-9A-Fa-f]{2} *)+$",
	[LB_SCHEMA_ENDPOINT] = "^(" IPV6 "|[0-9A-Za-z_][0-9A-Za-z._-]*):" PORT "$",
	[LB_SCHEMA_BACKEND] = "^((" IPV6 "|[0-9A-Za-z_][0-9A-Za-z._-]*)(:" PORT ")?"
			      "|[0-9a-z-]+/[0-9a-z-]+:[0-9a-z-]+|unix:[/@][^ ]+)$",
	[LB_SCHEMA_ADDRESS] = "^(" IPV6 "|[0-9.]*):" PORT "$",
	[LB_SCHEMA_LISTEN] = "^(" IPV6 "|[0-9A-Za-z._-]*):" PORT "(-" PORT ")?$",
	[LB_SCHEMA_HOST] = "^[0-9A-Fa-f:.]+$",
	[LB_SCHEMA_DNS] = "^(" IPV6 ":" PORT "|[0-9.]+(:" PORT ")?|[0-9A-Fa-f:.]+)$",
	[LB_SCHEMA_PREFIX] = "^[0-9A-Fa-f:.]+(/[0-9]{1,3})?$",
	[LB_SCHEMA_STATUS] = "^" STATUS "(-" STATUS ")?$",
};

static json_t *editor_of_block(const struct lb_schema_block *block);

static json_t *editor_of_range(uint64_t min, uint64_t max)
{
	return json_pack("{s:s, s:I, s:I}", "type", "integer", "minimum", (json_int_t)min,
			 "maximum", (json_int_t)max);
}

static json_t *editor_of_pattern(enum lb_schema_type type)
{
	return json_pack("{s:s, s:s}", "type", "string", "pattern", patterns[type]);
}

static json_t *editor_either(json_t *a, json_t *b)
{
	return json_pack("{s:[o, o]}", "anyOf", a, b);
}

static bool editor_is_boolean(const char *word)
{
	return strcmp(word, "true") == 0 || strcmp(word, "false") == 0;
}

/*
 * Returns the JSON value that YAML reads from <word> without quotes: a boolean, a number or a
 * string.
 */
static json_t *editor_of_plain(const char *word)
{
	char *end;
	double number = strtod(word, &end);

	if (editor_is_boolean(word))
		return json_boolean(word[0] == 't');
	return *word && !*end ? json_real(number) : NULL;
}

static json_t *editor_of_words(const struct lb_schema_word *words)
{
	json_t *list = json_array();

	for (const struct lb_schema_word *w = words; w->word; w++) {
		json_t *plain = editor_of_plain(w->word);

		json_array_append_new(list, json_string(w->word));
		if (plain)
			json_array_append_new(list, plain);
	}
	return json_pack("{s:o}", "enum", list);
}

/* The schema of a text key. The program takes any scalar as text, so `name: 7` is valid, too. */
static json_t *editor_of_text(const struct lb_schema_key *key)
{
	return json_pack("{s:[s, s, s], s:I, s:I}", "type", "string", "number", "boolean",
			 "minLength", (json_int_t)key->min, "maxLength", (json_int_t)key->max);
}

static json_t *editor_of_usual(const struct lb_schema_key *key)
{
	switch (key->type) {
	case LB_SCHEMA_BOOL:
		return json_pack("{s:s}", "type", "boolean");
	case LB_SCHEMA_NUMBER:
	case LB_SCHEMA_PORT:
		return editor_of_range(key->min, key->max);
	case LB_SCHEMA_MS:
	case LB_SCHEMA_BYTES:
		return editor_either(editor_of_range(key->min, key->max),
				     editor_of_pattern(key->type));
	case LB_SCHEMA_HEX: /* YAML reads 3084, and also 30e4, as a number */
		return editor_either(json_pack("{s:s}", "type", "number"),
				     editor_of_pattern(key->type));
	case LB_SCHEMA_STATUS:
		return editor_either(editor_of_range(100, 599), editor_of_pattern(key->type));
	case LB_SCHEMA_WORD:
		return editor_of_words(key->words);
	case LB_SCHEMA_STRING:
	case LB_SCHEMA_TEXT:
	case LB_SCHEMA_PATH:
		return editor_of_text(key);
	case LB_SCHEMA_BLOCK:
		return editor_of_block(key->block);
	default:
		if (key->flag)
			return editor_either(json_pack("{s:s}", "const", key->flag),
					     editor_of_pattern(key->type));
		return editor_of_pattern(key->type);
	}
}

/* The schema of one value, or of one item of a list. */
static json_t *editor_of_value(const struct lb_schema_key *key)
{
	return lb_schema_json_add_spellings(key, editor_of_usual(key));
}

static json_t *editor_of_list(json_t *item, const struct lb_schema_key *key)
{
	return json_pack("{s:s, s:o, s:I, s:I}", "type", "array", "items", item, "minItems",
			 (json_int_t)key->items_min, "maxItems", (json_int_t)key->items_max);
}

static json_t *editor_of_default(const struct lb_schema_key *key)
{
	/*
	 * Keys that take other words, too, may have a boolean default: same_host_bypass, for
	 * example.
	 */
	if (editor_is_boolean(key->def))
		return json_boolean(key->def[0] == 't');
	/* The default of a number may be one of its words. */
	if ((key->type == LB_SCHEMA_NUMBER || key->type == LB_SCHEMA_PORT) &&
	    strspn(key->def, "0123456789"))
		return json_integer(strtoll(key->def, NULL, 10));
	return json_string(key->def);
}

static json_t *editor_of_key(const struct lb_schema_key *key)
{
	json_t *value = editor_of_value(key);

	if (key->type == LB_SCHEMA_NUMBER && key->words)
		value = editor_either(value, editor_of_words(key->words));
	if (key->list)
		value = editor_of_list(value, key);
	if (key->or_one)
		value = editor_either(editor_of_value(key), value);
	if (key->nothing)
		value = editor_either(json_pack("{s:s}", "const", key->nothing), value);
	if (key->def)
		json_object_set_new(value, "default", editor_of_default(key));
	json_object_set_new(value, "description", json_string(key->help));
	return value;
}

static json_t *editor_required_keys(const struct lb_schema_block *block)
{
	json_t *names = json_array();

	for (size_t i = 0; i < block->count; i++) {
		/* A key that was renamed may have either name. */
		if (block->keys[i].required && !block->keys[i].old_name && !block->keys[i].implied)
			json_array_append_new(names, json_string(block->keys[i].name));
	}
	return names;
}

/*
 * The schema of a block with the key `enabled`. With `enabled: false`, required keys are not needed
 * and values are not checked, because a disabled block may have keys without values.
 */
static json_t *editor_of_switched(json_t *properties, json_t *required)
{
	json_t *names = json_object(), *key;
	const char *name;

	json_object_foreach (properties, name, key) {
		json_object_set_new(names, name, json_true());
	}
	return json_pack("{s:s, s:o, s:b, s:i, s:{s:[s], s:{s:{s:b}}}, s:b, s:{s:o, s:o}}", "type",
			 "object", "properties", names, "additionalProperties", 0, "minProperties",
			 1, "if", "required", "enabled", "properties", "enabled", "const", 0,
			 "then", 1, "else", "properties", properties, "required", required);
}

static json_t *editor_of_mapping(const struct lb_schema_block *block)
{
	json_t *properties = json_object();

	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];

		json_object_set_new(properties, key->name, editor_of_key(key));
		if (key->old_name)
			json_object_set_new(properties, key->old_name, editor_of_key(key));
	}
	if (lb_schema_find(block, "enabled"))
		return editor_of_switched(properties, editor_required_keys(block));
	return json_pack("{s:s, s:o, s:b, s:o}", "type", "object", "properties", properties,
			 "additionalProperties", 0, "required", editor_required_keys(block));
}

static json_t *editor_of_block(const struct lb_schema_block *block)
{
	json_t *mapping = editor_of_mapping(block);

	if (!block->shorthand)
		return mapping;
	return editor_either(editor_of_value(lb_schema_find(block, block->shorthand)), mapping);
}

int lb_schema_print_json(FILE *out)
{
	json_t *root = editor_of_block(&lb_schema_root);
	int r;

	json_object_set_new(root, "patternProperties", json_pack("{s:b}", "^x-", 1));
	json_object_set_new(root, "$schema",
			    json_string("http://json-schema.org/draft-07/schema#"));
	json_object_set_new(root, "title", json_string("lb.yaml, the configuration of layer4-lb"));
	/* An included file may have no rules, and `defaults` may have any part of a rule. */
	json_object_del(root, "required");
	json_object_del(json_object_get(json_object_get(root, "properties"), "defaults"),
			"additionalProperties");
	lb_schema_json_allow_one(root, "#");
	r = root ? json_dumpf(root, out, JSON_INDENT(1)) : -1;
	json_decref(root);
	fputc('\n', out);
	return r ? -ENOMEM : 0;
}
