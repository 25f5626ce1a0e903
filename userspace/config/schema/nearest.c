/* SPDX-License-Identifier: MIT */
/*
 * Finds the word that the author of a file probably meant. The result must never be more than a
 * hint in a message: a key that is not in the table is always refused.
 */
#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "config/schema/schema.h"

/* Longer words are not compared: no key of lb.yaml is that long. */
#define WORD_MAX 40
/* The deepest block is rules[].sni[].backends[].check.tls_settings. */
#define DEPTH_MAX  5
#define PATH_BYTES 160

static size_t nearest_least(size_t a, size_t b)
{
	return a < b ? a : b;
}

/*
 * Counts the insertions, deletions, substitutions and swaps of neighbours that turn <a> into <b>
 * (optimal string alignment). Both have at most WORD_MAX bytes.
 */
static size_t nearest_edit_distance(const char *a, const char *b)
{
	size_t rows[3][WORD_MAX + 1];
	size_t *before = rows[0], *above = rows[1], *row = rows[2];
	size_t a_len = strlen(a), b_len = strlen(b);

	for (size_t j = 0; j <= b_len; j++)
		above[j] = j;
	for (size_t i = 1; i <= a_len; i++) {
		size_t *spare = before;

		row[0] = i;
		for (size_t j = 1; j <= b_len; j++) {
			row[j] = nearest_least(above[j], row[j - 1]) + 1;
			row[j] = nearest_least(row[j], above[j - 1] + (a[i - 1] != b[j - 1]));
			if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
				row[j] = nearest_least(row[j], before[j - 2] + 1);
		}
		before = above;
		above = row;
		row = spare;
	}
	return above[b_len];
}

/* Returns the key that begins with <name> and an underscore: `idle_ms` for `idle`. */
static const char *nearest_complete(const struct lb_schema_block *block, const char *name)
{
	size_t length = strlen(name);

	for (size_t i = 0; i < block->count && length; i++)
		if (!strncmp(block->keys[i].name, name, length) &&
		    block->keys[i].name[length] == '_')
			return block->keys[i].name;
	return NULL;
}

/* Returns the largest distance that still counts as a typing error in a word of this length. */
static size_t nearest_typing_errors(size_t length)
{
	return 1 + length / 4;
}

bool lb_schema_is_misspelt(const char *text, const char *word)
{
	size_t length = strlen(text);
	char lower[WORD_MAX + 1];

	if (length > WORD_MAX)
		return false;
	for (size_t i = 0; i <= length; i++)
		lower[i] = (char)tolower((unsigned char)text[i]);
	return nearest_edit_distance(lower, word) <= nearest_typing_errors(length);
}

const char *lb_schema_nearest(const struct lb_schema_block *block, const char *name)
{
	size_t length = strlen(name), nearest = block->count;
	size_t best = nearest_typing_errors(length);

	if (length > WORD_MAX)
		return NULL;
	for (size_t i = 0; i < block->count; i++) {
		size_t distance = nearest_edit_distance(name, block->keys[i].name);

		if (distance < best || (distance == best && nearest == block->count)) {
			best = distance;
			nearest = i;
		}
	}
	return nearest < block->count ? block->keys[nearest].name : nearest_complete(block, name);
}

/* A search for the blocks that have the key <name>. */
struct search {
	const char *name;
	char *homes;
	size_t size;
	bool found;
};

/* Notes the blocks that have the key and are <depth> levels below <block>, which is at <at>. */
static void nearest_locate(struct search *s, const struct lb_schema_block *block, const char *at,
			   unsigned int depth)
{
	size_t used = strlen(s->homes);

	if (!depth && lb_schema_find(block, s->name)) {
		(void)snprintf(s->homes + used, s->size - used, "%s%s", used ? " or " : "", at);
		s->found = true;
	}
	for (size_t i = 0; depth && i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];
		char below[PATH_BYTES];

		if (key->type != LB_SCHEMA_BLOCK)
			continue;
		(void)snprintf(below, sizeof(below), "%s%s%s%s", at, at[0] ? "." : "", key->name,
			       key->list ? "[]" : "");
		nearest_locate(s, key->block, below, depth - 1);
	}
}

bool lb_schema_locate(const struct lb_schema_block *block, const char *at, const char *name,
		      char *homes, size_t size)
{
	struct search s = {name, homes, size};

	homes[0] = '\0';
	for (unsigned int depth = 0; depth <= DEPTH_MAX && !s.found; depth++)
		nearest_locate(&s, block, at, depth);
	return s.found;
}
