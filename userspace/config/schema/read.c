/* SPDX-License-Identifier: MIT */
/*
 * Checks a tree against the table and moves its values into the structs. Every message names the
 * location, the key, what was expected and what was found. The reader must never stop at the first
 * error, and never ignore a key: a key without a row in the table is an error.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/cleanup.h"
#include "base/pages.h"
#include "config/schema/schema.h"
#include "config/secrets.h"

/* Enough for the longest path, "rules[4095].bandwidth_limit.backend.upload_per_sec". */
#define PATH_BYTES 160

/* Longest excerpt of the file in a message. */
#define EXCERPT_BYTES 48

/* A part of the path to the key being read. Only a message needs that path as text. */
struct step {
	const struct step *outer; /* NULL: the key is at the top level */
	const char *name;         /* NULL: this is an item of a list */
	size_t index;
};

struct reader {
	struct lb_config_notices *notices;
	const struct lb_schema_known *known;
	const struct step *at; /* the last step; NULL: the top level itself is being read */
	char path[PATH_BYTES]; /* space for read_path() */
	bool secret;           /* the key being read is secret, or is within one that is */
	int err;               /* -ENOMEM after memory has run out, else 0 */
};

static void read_block(struct reader *r, const struct lb_schema_block *block,
		       const struct lb_yaml_node *node, void *base, bool active);

static void *read_at(void *base, size_t offset)
{
	return (char *)base + offset;
}

/* --- messages --------------------------------------------------------------------------------- */

static void read_print_path(const struct step *step, char path[PATH_BYTES])
{
	size_t used;

	if (!step) {
		path[0] = '\0';
		return;
	}
	read_print_path(step->outer, path);
	used = strlen(path);
	if (step->name)
		snprintf(path + used, PATH_BYTES - used, "%s%s", used ? "." : "", step->name);
	else
		snprintf(path + used, PATH_BYTES - used, "[%zu]", step->index);
}

/* Returns the path of the key being read, such as "rules[0].tls"; "": the top level. */
static const char *read_path(struct reader *r)
{
	read_print_path(r->at, r->path);
	return r->path;
}

#define complain(r, severity, node, ...)                                            \
	lb_config_notices_add((r)->notices, severity, (node)->line, (node)->column, \
			      (r)->at ? read_path(r) : NULL, __VA_ARGS__)

/* True for the three ways to write null in YAML: nothing, ~ and null. */
static bool read_is_null(const struct lb_yaml_node *node)
{
	return node->kind == LB_YAML_SCALAR && node->plain &&
	       (!node->text[0] || strcmp(node->text, "~") == 0 ||
		strcasecmp(node->text, "null") == 0);
}

/* Copies text of the file for a message. Long text is cut between two UTF-8 characters. */
static void read_excerpt(const char *text, char buf[EXCERPT_BYTES])
{
	size_t n = strlen(text);
	const char *dots = "";

	if (n > EXCERPT_BYTES - 4) {
		n = EXCERPT_BYTES - 4;
		while (n && ((unsigned char)text[n] & 0xc0) == 0x80)
			n--;
		dots = "...";
	}
	snprintf(buf, EXCERPT_BYTES, "%.*s%s", (int)n, text, dots);
}

/* <hint> may be NULL. */
static void read_complain_found(struct reader *r, const struct lb_yaml_node *node,
				const char *expected, const char *hint)
{
	char text[EXCERPT_BYTES];

	if (node->kind == LB_YAML_SEQUENCE) {
		complain(r, LB_CONFIG_ERROR, node, "expected %s, found a list", expected);
	} else if (node->kind == LB_YAML_MAPPING) {
		complain(r, LB_CONFIG_ERROR, node, "expected %s, found a mapping", expected);
	} else if (read_is_null(node)) {
		complain(r, LB_CONFIG_ERROR, node, "expected %s, found nothing", expected);
	} else if (r->secret || node->secret) {
		complain(r, LB_CONFIG_ERROR, node, "expected %s, found another text", expected);
	} else {
		read_excerpt(node->text, text);
		complain(r, LB_CONFIG_ERROR, node, "expected %s, found \"%s\"%s%s", expected, text,
			 hint ? "; " : "", hint ? hint : "");
	}
}

/*
 * Whether key number <i> of the mapping may be a piece of a secret that lacks its quotes, as in
 * {password: ab,cd} or {password:abcd}. What looks like a misspelt or misplaced key is none.
 */
static bool read_may_be_secret(const struct lb_schema_block *block, const struct lb_yaml_node *node,
			       size_t i)
{
	const struct lb_yaml_node *key = node->keys[i];
	bool has_secret = false;
	char home[PATH_BYTES];

	if (key->secret)
		return !lb_yaml_is_proper_pair(key, node->items[i]) ||
		       !(lb_schema_nearest(block, key->text) ||
			 lb_schema_locate(&lb_schema_root, "", key->text, home, sizeof(home)));
	for (size_t j = 0; j < block->count; j++)
		has_secret = has_secret || block->keys[j].secret;
	return has_secret && (read_is_null(node->items[i]) || strpbrk(key->text, ": "));
}

static void read_complain_unknown(struct reader *r, const struct lb_schema_block *block,
				  const struct lb_yaml_node *key)
{
	/* The search for a hint is slow, so it is left out for errors that are only counted. */
	bool shown = r->notices->errors < LB_CONFIG_ERRORS_KEPT;
	char name[EXCERPT_BYTES], buf[LB_SCHEMA_ADVICE_BYTES];
	const char *advice = shown ? lb_schema_advise(block, read_path(r), key->text, buf) : NULL;
	const struct step step = {.outer = r->at, .name = name};

	read_excerpt(key->text, name);
	r->at = &step;
	complain(r, LB_CONFIG_ERROR, key, "unknown key%s", advice ? advice : "");
	r->at = step.outer;
}

/* --- values ----------------------------------------------------------------------------------- */

bool lb_schema_means(const struct lb_schema_key *key, const struct lb_yaml_node *node,
		     const char *word)
{
	union {
		int word;
		bool truth;
	} is = {0}, meant = {0};

	return node && node->kind == LB_YAML_SCALAR &&
	       (key->type == LB_SCHEMA_WORD || key->type == LB_SCHEMA_BOOL) &&
	       !lb_schema_value_parse(key, node->text, node->plain, &is) &&
	       !lb_schema_value_parse(key, word, true, &meant) && is.word == meant.word;
}

/* Warns about a value that the key has accepted, but that is probably a mistake. */
static void read_doubt(struct reader *r, const struct lb_schema_key *key,
		       const struct lb_yaml_node *node)
{
	char buf[LB_SCHEMA_ADVICE_BYTES];
	const char *doubt = lb_schema_doubt(key, node, r->secret || node->secret, buf);

	if (doubt)
		complain(r, LB_CONFIG_WARNING, node, "%s", doubt);
}

static void read_complain_refused(struct reader *r, const struct lb_schema_key *key,
				  const struct lb_yaml_node *node)
{
	char expected[192], buf[LB_SCHEMA_ADVICE_BYTES];
	bool scalar = node->kind == LB_YAML_SCALAR;
	const char *unsupported = scalar ? lb_schema_unsupported(key, node->text) : NULL;

	if (unsupported && !r->secret && !node->secret)
		complain(r, LB_CONFIG_ERROR, node, "%s", unsupported);
	else
		read_complain_found(r, node,
				    lb_schema_value_expected(key, expected, sizeof(expected)),
				    scalar ? lb_schema_hint(key, node, buf) : NULL);
}

static void read_parse_value(struct reader *r, const struct lb_schema_key *key,
			     const struct lb_yaml_node *node, void *field)
{
	int err = -EINVAL;

	if (node->has_nul && key->type != LB_SCHEMA_TEXT) {
		complain(r, LB_CONFIG_ERROR, node, LB_YAML_NUL);
		return;
	}
	if (!r->secret && key->type != LB_SCHEMA_TEXT && lb_config_secrets_is_run_on(node)) {
		complain(r, LB_CONFIG_ERROR, node,
			 "contains `password:`; separate the two keys, or write the text in "
			 "quotes");
		return;
	}
	if (node->bytes && key->type == LB_SCHEMA_TEXT)
		err = lb_schema_value_parse_bytes(key, node->bytes, node->bytes_count, field);
	else if (node->kind == LB_YAML_SCALAR && !read_is_null(node))
		err = lb_schema_value_parse(key, node->text, node->plain, field);
	if (err == -ENOMEM)
		r->err = err;
	else if (err)
		read_complain_refused(r, key, node);
	else
		read_doubt(r, key, node);
}

static void read_set_default(struct reader *r, const struct lb_schema_key *key, void *field)
{
	if (!key->list && key->def && lb_schema_value_set_default(key, field) == -ENOMEM)
		r->err = -ENOMEM;
}

/* Gives <key> its default, or all keys below it theirs. <base> is the struct of its block. */
static void read_set_defaults(struct reader *r, const struct lb_schema_key *key, void *base)
{
	void *field = read_at(base, key->offset);

	if (key->type != LB_SCHEMA_BLOCK)
		read_set_default(r, key, field);
	else if (!key->list)
		for (size_t i = 0; i < key->block->count; i++)
			read_set_defaults(r, &key->block->keys[i], field);
}

static bool read_is_flag(const struct lb_schema_key *key, const struct lb_yaml_node *node)
{
	return key->flag && node->kind == LB_YAML_SCALAR && !node->has_nul &&
	       !strcasecmp(node->text, key->flag);
}

static bool read_fill_known(const struct reader *r, const struct lb_schema_key *key,
			    const struct lb_yaml_node *node, void *item)
{
	return key == r->known->key && r->known->fill(r->known->arg, node, item);
}

/* Reads one entry of a list, for which there is room: the next item, or the key's flag. */
static void read_entry(struct reader *r, const struct lb_schema_key *key,
		       const struct lb_yaml_node *node, void *base, bool active)
{
	size_t *count = read_at(base, key->count_offset);
	void *item;

	if (read_is_flag(key, node)) {
		*(bool *)read_at(base, key->flag_offset) = true;
		return;
	}
	item = lb_schema_list_item(key, base, (*count)++);
	if (key->type != LB_SCHEMA_BLOCK)
		read_parse_value(r, key, node, item);
	else if (!read_fill_known(r, key, node, item))
		read_block(r, key->block, node, item, active);
}

/*
 * Whether <node>, which stands in place of a list, may be meant as "no list" or as a switch. A key
 * that takes any text would make an entry of `off`.
 */
static bool read_is_no_entry(const struct lb_schema_key *key, const struct lb_yaml_node *node)
{
	if (key->or_one || node->kind != LB_YAML_SCALAR)
		return false;
	return read_is_null(node) ||
	       (key->type == LB_SCHEMA_STRING &&
		(lb_schema_truth_of(node->text) >= 0 || !strcasecmp(node->text, "none")));
}

static void read_list(struct reader *r, const struct lb_schema_key *key,
		      const struct lb_yaml_node *node, void *base, bool active)
{
	uint32_t least = active ? key->items_min : 0;
	bool one = node->kind != LB_YAML_SEQUENCE;
	size_t count = one ? 1 : node->count;
	void *items;

	if (key->nothing && node->kind == LB_YAML_SCALAR &&
	    strcasecmp(node->text, key->nothing) == 0)
		return;
	if (read_is_no_entry(key, node)) {
		read_complain_found(r, node, "a list", least ? NULL : "an empty one is written []");
		return;
	}
	if (count < least || count > key->items_max) {
		complain(r, LB_CONFIG_ERROR, node, "expected %u to %u entries, found %zu", least,
			 key->items_max, count);
		return;
	}
	if (!count)
		return;
	if (lb_schema_list_rival(key, base)) {
		complain(r, LB_CONFIG_ERROR, node, "cannot be combined with %s; use one of them",
			 lb_schema_list_rival(key, base));
		return;
	}
	if (key->owner_offset)
		memcpy(read_at(base, key->owner_offset), &key->name, sizeof(key->name));
	items = calloc(count, key->item_size);
	if (!items) {
		r->err = -ENOMEM;
		return;
	}
	lb_pages_fill(items, count * key->item_size);
	memcpy(read_at(base, key->offset), &items, sizeof(items));

	for (size_t i = 0; i < count && !r->err; i++) {
		const struct step step = {.outer = r->at, .index = i};

		if (!one || key->block)
			r->at = &step;
		read_entry(r, key, one ? node : node->items[i], base, active);
		r->at = step.outer;
	}
}

static void read_key(struct reader *r, const struct lb_schema_key *key,
		     const struct lb_yaml_node *node, void *base, bool active)
{
	void *field = read_at(base, key->offset);
	bool secret = r->secret;

	r->secret = secret || key->secret;
	if (key->given_offset)
		*(bool *)read_at(base, key->given_offset) = true;
	if (key->list)
		read_list(r, key, node, base, active);
	else if (key->type == LB_SCHEMA_BLOCK)
		read_block(r, key->block, node, field, active);
	else if (!active && node->kind == LB_YAML_SCALAR && !node->text[0])
		read_set_default(r, key, field); /* a disabled block may have keys without values */
	else
		read_parse_value(r, key, node, field);
	r->secret = secret;
}

static bool read_is_needed(const struct lb_schema_key *key, const struct lb_yaml_node *block_node)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(key->or_else); i++)
		if (key->or_else[i] && lb_yaml_get(block_node, key->or_else[i]))
			return false;
	return key->required || key->or_else[0];
}

static void read_absent(struct reader *r, const struct lb_schema_key *key,
			const struct lb_yaml_node *block_node, void *base, bool active)
{
	char expected[192];

	if (active && key->implied && block_node->count)
		*(bool *)read_at(base, key->offset) = true;
	else if (active && read_is_needed(key, block_node))
		complain(r, LB_CONFIG_ERROR, block_node, "missing; expected %s",
			 key->list && !key->or_one
				 ? "a list"
				 : lb_schema_value_expected(key, expected, sizeof(expected)));
	else
		read_set_defaults(r, key, base);
}

/* --- blocks ----------------------------------------------------------------------------------- */

bool lb_schema_is_switched_off(const struct lb_schema_block *block, const struct lb_yaml_node *node)
{
	const struct lb_schema_key *key = lb_schema_find(block, "enabled");

	return key && lb_schema_means(key, lb_yaml_get(node, "enabled"), "false");
}

/* Reads a scalar in place of a mapping: "10.0.0.1:80" stands for {addr: "10.0.0.1:80"}. */
static void read_shorthand(struct reader *r, const struct lb_schema_block *block,
			   const struct lb_yaml_node *node, void *base, bool active)
{
	const struct lb_schema_key *given = lb_schema_find(block, block->shorthand);

	for (size_t i = 0; i < block->count; i++) {
		if (&block->keys[i] == given)
			read_key(r, given, node, base, active);
		else
			read_set_defaults(r, &block->keys[i], base);
	}
}

/* Reads the key of a block from <node>, where it may have its old name. <node> may be NULL. */
static void read_named(struct reader *r, const struct lb_schema_key *key,
		       const struct lb_yaml_node *node, void *base, bool active)
{
	const struct lb_yaml_node *value = lb_yaml_get(node, key->name);
	const struct lb_yaml_node *old = key->old_name ? lb_yaml_get(node, key->old_name) : NULL;
	const struct step step = {.outer = r->at, .name = old ? key->old_name : key->name};

	r->at = &step;
	if (value && old)
		complain(r, LB_CONFIG_ERROR, old, "means the same as %s; remove one of them",
			 key->name);
	else if (value || old)
		read_key(r, key, value ? value : old, base, active);
	else
		read_absent(r, key, node, base, active);
	r->at = step.outer;
}

/* Reads the keys of a block. <node> NULL: the file has no such block; all keys get defaults. */
static void read_block(struct reader *r, const struct lb_schema_block *block,
		       const struct lb_yaml_node *node, void *base, bool active)
{
	char buf[192], hint[LB_SCHEMA_ADVICE_BYTES];
	const char *doubt;

	if (node && block->shorthand && node->kind == LB_YAML_SCALAR && !read_is_null(node)) {
		read_shorthand(r, block, node, base, active);
		return;
	}
	if (node && node->kind != LB_YAML_MAPPING) {
		read_complain_found(r, node, lb_schema_block_expected(block, buf, sizeof(buf)),
				    node->kind == LB_YAML_SCALAR
					    ? lb_schema_block_hint(block, node, hint)
					    : NULL);
		return;
	}
	if (!node || lb_schema_is_switched_off(block, node))
		active = false;
	for (size_t i = 0; node && i < node->count; i++) {
		const char *name = node->keys[i]->text;

		/* Top-level keys x-.. are ignored: authors define YAML anchors there. */
		if (lb_schema_find(block, name) || (!r->at && !strncmp(name, "x-", 2)))
			continue;
		if (r->notices->errors < LB_CONFIG_ERRORS_KEPT &&
		    read_may_be_secret(block, node, i))
			complain(
				r, LB_CONFIG_ERROR, node->keys[i],
				"unknown key; write `key: value`, and text with a comma in quotes");
		else
			read_complain_unknown(r, block, node->keys[i]);
	}
	for (size_t i = 0; i < block->count && !r->err; i++)
		read_named(r, &block->keys[i], node, base, active);
	doubt = node && !r->notices->errors ? lb_schema_block_doubt(block, node) : NULL;
	if (doubt)
		complain(r, LB_CONFIG_WARNING, node, "%s", doubt);
}

int lb_schema_read_unknown(const struct lb_schema_block *block, const struct lb_yaml_node *node,
			   void *base, const struct lb_schema_known *known,
			   struct lb_config_notices *notices)
{
	struct reader r = {.notices = notices, .known = known};

	read_block(&r, block, node, base, true);
	return notices->out_of_memory ? -ENOMEM : r.err;
}

int lb_schema_read(const struct lb_schema_block *block, const struct lb_yaml_node *node, void *base,
		   struct lb_config_notices *notices)
{
	return lb_schema_read_unknown(block, node, base, &(struct lb_schema_known){0}, notices);
}

void lb_schema_free(const struct lb_schema_block *block, void *base)
{
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];
		void *field = read_at(base, key->offset);
		void *items = NULL;

		if (!key->list && key->type == LB_SCHEMA_BLOCK)
			lb_schema_free(key->block, field);
		else if (!key->list)
			lb_schema_value_free(key, field);
		if (!key->list || lb_schema_list_rival(key, base))
			continue;
		for (size_t j = 0; j < lb_schema_list_count(key, base); j++) {
			if (key->type == LB_SCHEMA_BLOCK)
				lb_schema_free(key->block, lb_schema_list_item(key, base, j));
			else
				lb_schema_value_free(key, lb_schema_list_item(key, base, j));
		}
		memcpy(&items, field, sizeof(items));
		free(items);
		memset(field, 0, sizeof(items));
		*(size_t *)read_at(base, key->count_offset) = 0;
	}
}
