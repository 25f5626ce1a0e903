/* SPDX-License-Identifier: MIT */
/*
 * Tells the JSON schema for editors of the spellings in units.c and schema/spellings.c. They stand
 * beside the usual form as a pattern, so that editors accept them and still propose only ours.
 */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "base/cleanup.h"
#include "config/schema/schema.h"

#define POINTER_BYTES 512

/* Letters in these patterns stand for both cases. No class in brackets may have a letter. */
#define PORT   "[1-9][0-9]{0,4}"
#define NUMBER "0|[1-9][0-9]*"
#define AMOUNT "[0-9]*[.]?[0-9]+ ?"
#define IPV6   "\\[[0-9:.\\x41-\\x46\\x61-\\x66]+(%[^\\]]+)?\\]"
#define OURS   "(" IPV6 "|[0-9.]*|[*]|localhost)"
#define SCHEME "(tcp|udp)://"
#define TIMES  "((u|m)?s(ecs?)?|(milli)?seconds?|m(in(ute)?s?)?|h((ou)?rs?)?|d(ays?)?|w(eeks?)?)"

static const char *const patterns[] = {
	[LB_SCHEMA_BOOL] = "true|false|yes|no|on|off",
	[LB_SCHEMA_NUMBER] = "(" NUMBER ")%?",
	[LB_SCHEMA_PORT] = NUMBER,
	[LB_SCHEMA_MS] = "(" AMOUNT TIMES " ?)+",
	[LB_SCHEMA_BYTES] = "(" NUMBER "|" AMOUNT "(b(ytes?)?|(k|m|g|t)(ib?|b(it)?)))(/s)?",
	[LB_SCHEMA_ENDPOINT] = SCHEME ".+:" PORT,
	[LB_SCHEMA_BACKEND] = SCHEME ".+|" IPV6 ":" PORT,
	[LB_SCHEMA_ADDRESS] = "(" SCHEME ")?" OURS ":" PORT,
	[LB_SCHEMA_LISTEN] = "(" SCHEME ")?(" OURS ":)?" PORT "(-" PORT ")?",
	[LB_SCHEMA_HOST] = "localhost|" IPV6,
	[LB_SCHEMA_DNS] = "udp://.+|(localhost|" IPV6 ")(:" PORT ")?",
	[LB_SCHEMA_STATUS] = "[1-5]xx",
	[LB_SCHEMA_BLOCK] = NULL,
};

/* Adds an alternative. The patterns of JSON schemas have no flag that ignores the case. */
static void spelt_add(const char *pattern, FILE *out)
{
	if (ftell(out) > (long)strlen("^("))
		fputc('|', out);
	for (const char *p = pattern; *p; p++) {
		if (*p == '_')
			fputs("[-_ ]?", out);
		else if (isalpha((unsigned char)*p) && (p == pattern || p[-1] != '\\'))
			fprintf(out, "[%c%c]", toupper(*p), tolower(*p));
		else
			fputc(*p, out);
	}
}

static void spelt_add_words(const struct lb_schema_key *key, FILE *out)
{
	for (const struct lb_schema_word *w = key->words; w->word; w++)
		spelt_add(w->word, out);
	if (lb_schema_word_of(key, "yes"))
		spelt_add("true|yes|on", out);
	if (lb_schema_word_of(key, "no"))
		spelt_add("false|no|off|none", out);
	for (const struct lb_schema_synonym *s = lb_schema_synonyms; s->theirs; s++)
		if (lb_schema_word_of(key, s->theirs))
			spelt_add(s->theirs, out);
}

/* Returns the schema of the texts that <key> also takes; NULL: out of memory. */
static json_t *spelt_as_text(const struct lb_schema_key *key)
{
	LB_AUTO_FREE char *pattern = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&pattern, &size);

	if (!out)
		return NULL;
	fputs("^(", out);
	if (patterns[key->type])
		spelt_add(patterns[key->type], out);
	if (key->words)
		spelt_add_words(key, out);
	if (key->flag)
		spelt_add(key->flag, out);
	if (key->nothing)
		spelt_add(strcmp(key->nothing, "off") ? key->nothing : "false|no|off|none", out);
	fputs(")$", out);
	return fclose(out) ? NULL : json_pack("{s:s, s:s}", "type", "string", "pattern", pattern);
}

json_t *lb_schema_json_add_spellings(const struct lb_schema_key *key, json_t *value)
{
	bool is_word = key->type == LB_SCHEMA_WORD;
	json_t *all;

	if (!patterns[key->type] && !is_word)
		return value;
	all = json_pack("[o, o]", value, spelt_as_text(key));
	/* Without quotes, YAML reads some of these spellings as numbers or booleans. */
	if (key->type == LB_SCHEMA_LISTEN)
		json_array_append_new(all, json_pack("{s:s, s:i, s:i}", "type", "integer",
						     "minimum", 1, "maximum", UINT16_MAX));
	if (is_word && lb_schema_word_of(key, "2"))
		json_array_append_new(all, json_pack("{s:i}", "const", 2));
	if (key->nothing)
		json_array_append_new(all, json_pack("{s:b}", "const", 0));
	return json_pack("{s:o}", "anyOf", all);
}

void lb_schema_json_allow_one(json_t *schema, const char *pointer)
{
	const char *type = json_string_value(json_object_get(schema, "type")), *name;
	char below[POINTER_BYTES];
	json_t *member;

	for (size_t i = 0; i < json_array_size(schema); i++) {
		snprintf(below, sizeof(below), "%s/%zu", pointer, i);
		lb_schema_json_allow_one(json_array_get(schema, i), below);
	}
	json_object_foreach (schema, name, member) {
		snprintf(below, sizeof(below), "%s/%s", pointer, name);
		lb_schema_json_allow_one(member, below);
	}
	if (!type || strcmp(type, "array") != 0)
		return;
	/* A copy of the item would double the schema at each level of lists. */
	snprintf(below, sizeof(below), "%s/items", pointer);
	json_object_del(schema, "type");
	json_object_set_new(schema, "if", json_pack("{s:s}", "type", "array"));
	json_object_set_new(schema, "else", json_pack("{s:s}", "$ref", below));
}
