/* SPDX-License-Identifier: MIT */
/* See config/secrets.h. A text that is hidden in vain costs little: its message has a position. */
#include "config/secrets.h"

#include <ctype.h>
#include <string.h>

#include "config/schema/schema.h"

#define KEY "password"
/* Lengths of a word that may be KEY with typing errors. */
#define WORD_MIN 6
#define WORD_MAX 10

static size_t secrets_word_length(const char *text)
{
	size_t n = 0;

	while (isalnum((unsigned char)text[n]) || text[n] == '_' || text[n] == '-')
		n++;
	return n;
}

static bool secrets_is_key(const char *text, size_t length)
{
	char word[WORD_MAX + 1] = "";

	if (length < WORD_MIN || length > WORD_MAX)
		return false;
	memcpy(word, text, length);
	return lb_schema_is_misspelt(word, KEY);
}

/* Whether <text> has the key and goes on after it: "password:sesame", "redis pasword sesame". */
static bool secrets_follow_key_in(const char *text)
{
	for (size_t n = secrets_word_length(text); text[n]; n = secrets_word_length(text)) {
		if (secrets_is_key(text, n))
			return true;
		text += n + 1;
	}
	return false;
}

static void secrets_mark_tree(struct lb_yaml_node *node)
{
	if (node->secret)
		return;
	node->secret = true;
	for (size_t i = 0; i < node->count; i++) {
		secrets_mark_tree(node->items[i]);
		if (node->keys)
			secrets_mark_tree(node->keys[i]);
	}
}

/*
 * Marks the value of the key, wherever it stands. A comma or a line break in a password without
 * quotes makes keys of its rest, so the next key and those in the same line are marked too.
 */
static void secrets_mark_mapping(struct lb_yaml_node *map)
{
	uint32_t line = 0;
	bool is_next = false;

	for (size_t i = 0; i < map->count; i++) {
		struct lb_yaml_node *key = map->keys[i];
		bool is_key = secrets_is_key(key->text, secrets_word_length(key->text));

		if (!is_key && (is_next || key->line == line))
			key->secret = true;
		is_next = is_key && map->items[i]->plain;
		if (is_next)
			line = key->line;
		if (is_key)
			secrets_mark_tree(map->items[i]);
	}
}

void lb_config_secrets_mark(struct lb_yaml *doc)
{
	for (struct lb_yaml_node *node = doc->all; node; node = node->next) {
		if (node->kind == LB_YAML_MAPPING)
			secrets_mark_mapping(node);
		else if (node->kind == LB_YAML_SCALAR && secrets_follow_key_in(node->text))
			node->secret = true;
	}
}

bool lb_config_secrets_is_run_on(const struct lb_yaml_node *node)
{
	const char *key = node->plain ? strstr(node->text, " " KEY ":") : NULL;

	/* Two colons are a cast in SQL. */
	return key && key[strlen(" " KEY ":")] != ':';
}
