/* SPDX-License-Identifier: MIT */
/*
 * Turns libyaml's events into a tree, within limits that no input can exceed. This is the only file
 * that uses libyaml. It must never trust the size, the depth or the bytes of its input.
 */
#include "config/yaml.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <yaml.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "config/yaml_causes.h"

/* libyaml compares each %TAG directive with all before it, and reports none until the last. */
#define TAG_DIRECTIVES_MAX 256u

/* The first chunk of a document has this size. Each further one is larger, up to the second. */
#define CHUNK_BYTES_MIN 4096u
#define CHUNK_BYTES_MAX 65536u

/* Nodes and texts lie side by side in chunks, so that a large tree is quick to walk and free. */
struct lb_yaml_chunk {
	struct lb_yaml_chunk *next;
	size_t size, used;
	_Alignas(struct lb_yaml_node) char bytes[];
};

struct anchor {
	char *name;
	struct lb_yaml_node *node;
};

struct parser {
	yaml_parser_t yaml;
	const char *data;
	size_t size;
	struct lb_yaml doc;
	uint32_t total;      /* number of nodes, with aliases written out */
	uint32_t text_bytes; /* the same for their text */
	struct anchor anchors[LB_YAML_ANCHORS_MAX];
	size_t anchors_count;
	/* A character's number and the offset of its first byte, for tree_find_char(). */
	size_t char_number, char_offset;
	yaml_mark_t end; /* behind the last character that an event has had */
	uint32_t ties;   /* see lb_yaml_node.is_tied */
	const struct lb_yaml_options *options;
	struct lb_yaml_error *error;
};

static int tree_parse_node(struct parser *p, yaml_event_t *event, uint32_t depth,
			   struct lb_yaml_node **ret);

static void tree_set_error(struct parser *p, yaml_mark_t mark, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

static void tree_set_error(struct parser *p, yaml_mark_t mark, const char *fmt, ...)
{
	va_list ap;

	p->error->line = (uint32_t)mark.line + 1;
	p->error->column = (uint32_t)mark.column + 1;
	va_start(ap, fmt);
	vsnprintf(p->error->text, sizeof(p->error->text), fmt, ap);
	va_end(ap);
}

/* Sets the error and evaluates to -EINVAL, for use as `return fail(..)`. */
#define fail(p, mark, ...) (tree_set_error(p, mark, __VA_ARGS__), -EINVAL)

/* libyaml reports only the offset of a byte that it cannot decode. */
static yaml_mark_t tree_mark_of_offset(const struct parser *p, size_t offset)
{
	const struct lb_yaml_place at = lb_yaml_place_of(p->data, p->size, offset);

	return (yaml_mark_t){.index = offset, .line = at.line, .column = at.column};
}

static int tree_fail_in_libyaml(struct parser *p)
{
	const yaml_parser_t *y = &p->yaml;
	char blank[128];

	switch (y->error) {
	case YAML_MEMORY_ERROR:
		return -ENOMEM;
	case YAML_READER_ERROR:
		return fail(p, tree_mark_of_offset(p, y->problem_offset), "not text: %s",
			    y->problem ? y->problem : "unreadable byte");
	default:
		if (lb_yaml_is_indented_by_tab(p->data, p->size, y->problem_mark.line))
			return fail(p, y->problem_mark,
				    "not YAML: a tab before the text: indent with spaces");
		lb_yaml_suspect_odd_blank(p->data, p->size, y->problem_mark.line, blank,
					  sizeof(blank));
		if (y->context && !strcmp(y->context, "while scanning an alias"))
			return fail(p, y->context_mark,
				    "not YAML: a text that begins with * needs quotes%s", blank);
		if (!y->context)
			return fail(p, y->problem_mark, "not YAML: %s%s", y->problem, blank);
		return fail(p, y->problem_mark, "not YAML: %s %s (begun in line %zu)%s", y->problem,
			    y->context, y->context_mark.line + 1, blank);
	}
}

/* --- events ----------------------------------------------------------------------------------- */

/* Returns anchor and tag of a node's first event; NULL for each that is missing. */
static void tree_get_properties(const yaml_event_t *event, const char **anchor, const char **tag)
{
	*anchor = *tag = NULL;
	if (event->type == YAML_SCALAR_EVENT) {
		*anchor = (const char *)event->data.scalar.anchor;
		*tag = (const char *)event->data.scalar.tag;
	} else if (event->type == YAML_SEQUENCE_START_EVENT) {
		*anchor = (const char *)event->data.sequence_start.anchor;
		*tag = (const char *)event->data.sequence_start.tag;
	} else if (event->type == YAML_MAPPING_START_EVENT) {
		*anchor = (const char *)event->data.mapping_start.anchor;
		*tag = (const char *)event->data.mapping_start.tag;
	}
}

/* After a success, the caller ends with yaml_event_delete(). */
static int tree_next_event(struct parser *p, yaml_event_t *event)
{
	if (!yaml_parser_parse(&p->yaml, event))
		return tree_fail_in_libyaml(p);
	/* The end of a block has no characters, and lies at what follows it. */
	if (event->end_mark.index > event->start_mark.index)
		p->end = event->end_mark;
	return 0;
}

/* --- nodes ------------------------------------------------------------------------------------ */

/* Adds <weight> to the number of nodes; fails at <mark> when invariant I1 would be broken. */
static int tree_charge(struct parser *p, yaml_mark_t mark, uint32_t weight)
{
	if (weight > LB_YAML_NODES_MAX - p->total)
		return fail(p, mark, "too large: more than %u values", LB_YAML_NODES_MAX);
	p->total += weight;
	return 0;
}

/* The same for <bytes> of text. */
static int tree_charge_text(struct parser *p, yaml_mark_t mark, size_t bytes)
{
	if (bytes > LB_YAML_TEXT_MAX - p->text_bytes)
		return fail(p, mark, "too large: more than %u bytes with aliases written out",
			    LB_YAML_TEXT_MAX);
	p->text_bytes += (uint32_t)bytes;
	return 0;
}

/* Returns <size> bytes that live as long as <doc>; NULL: out of memory. */
static void *tree_allocate(struct lb_yaml *doc, size_t size)
{
	struct lb_yaml_chunk *chunk = doc->chunks;

	size = roundup(size, _Alignof(struct lb_yaml_node));
	if (!chunk || chunk->size - chunk->used < size) {
		size_t usual = chunk ? MIN(2 * chunk->size, CHUNK_BYTES_MAX) : CHUNK_BYTES_MIN;

		chunk = malloc(sizeof(*chunk) + MAX(usual, size));
		if (!chunk)
			return NULL;
		*chunk = (struct lb_yaml_chunk){.next = doc->chunks, .size = MAX(usual, size)};
		doc->chunks = chunk;
	}
	chunk->used += size;
	return chunk->bytes + chunk->used - size;
}

static int tree_new_node(struct parser *p, yaml_mark_t mark, enum lb_yaml_kind kind,
			 struct lb_yaml_node **ret)
{
	const struct lb_yaml_node at = {.line = (uint32_t)mark.line + 1,
					.column = (uint32_t)mark.column + 1};
	struct lb_yaml_node *node;
	int r;

	r = tree_charge(p, mark, 1);
	if (r)
		return r;
	node = lb_yaml_new(&p->doc, kind, &at);
	if (!node)
		return -ENOMEM;
	*ret = node;
	return 0;
}

/*
 * Stores a node under the name of its anchor. This happens when the node is complete, so an alias
 * inside its own anchor finds nothing.
 */
static int tree_remember_anchor(struct parser *p, yaml_mark_t mark, const char *name,
				struct lb_yaml_node *node)
{
	struct anchor *a = &p->anchors[p->anchors_count];

	if (p->anchors_count == LB_YAML_ANCHORS_MAX)
		return fail(p, mark, "too many anchors: more than %u", LB_YAML_ANCHORS_MAX);
	a->name = strdup(name);
	if (!a->name)
		return -ENOMEM;
	a->node = node;
	node->is_tied = true;
	p->anchors_count++;
	return 0;
}

/*
 * An alias shares the node of its anchor, but counts as a full copy. So a file whose aliases expand
 * to billions of values reaches the same limit as a file that contains them.
 */
static int tree_resolve_alias(struct parser *p, const yaml_event_t *event, uint32_t depth,
			      struct lb_yaml_node **ret)
{
	const char *name = (const char *)event->data.alias.anchor;
	struct lb_yaml_node *node = NULL;
	int r;

	for (size_t i = p->anchors_count; i-- > 0 && !node;) {
		if (strcmp(p->anchors[i].name, name) == 0)
			node = p->anchors[i].node;
	}
	if (!node)
		return fail(p, event->start_mark,
			    "this alias names no anchor before it; a text that begins with * needs "
			    "quotes");
	if (depth + node->height > LB_YAML_DEPTH_MAX)
		return fail(p, event->start_mark, "nested more than %u levels deep",
			    LB_YAML_DEPTH_MAX);
	r = tree_charge(p, event->start_mark, node->weight);
	if (!r)
		r = tree_charge_text(p, event->start_mark, node->text_bytes);
	if (r)
		return r;
	*ret = node;
	return 0;
}

/* --- bytes of a scalar in double quotes ------------------------------------------------------- */

/*
 * Returns the character with this number. libyaml counts characters, and events come in the order
 * of the file, so all calls together read the file once.
 */
static const char *tree_find_char(struct parser *p, size_t number)
{
	while (p->char_number < number && p->char_offset < p->size) {
		p->char_offset++;
		while (p->char_offset < p->size && (p->data[p->char_offset] & 0xc0) == 0x80)
			p->char_offset++;
		p->char_number++;
	}
	return p->data + p->char_offset;
}

/* Returns the value of <digits> hexadecimal digits. libyaml has checked that they are there. */
static uint32_t tree_read_hex(const char *at, size_t digits)
{
	char text[9] = "";

	memcpy(text, at, digits);
	return (uint32_t)strtoul(text, NULL, 16);
}

static bool tree_is_latin(uint32_t c)
{
	return c >= 0x80 && c <= 0xff;
}

/*
 * Looks in the source of a scalar for the next character from U+0080 to U+00FF, and moves *at
 * behind it. Returns whether it is written as \xNN.
 */
static bool tree_next_is_byte(const char **at, const char *end)
{
	while (end - *at > 1) {
		const char *c = *at;
		size_t digits;

		if (*c != '\\') {
			bool latin = (uint8_t)*c == 0xc2 || (uint8_t)*c == 0xc3;

			*at += latin ? 2 : 1;
			/* U+0085 is a line break in YAML 1.1, and becomes another character. */
			if (latin && memcmp(c, "\xc2\x85", 2) != 0)
				return false;
			continue;
		}
		digits = c[1] == 'x' ? 2 : c[1] == 'u' ? 4 : c[1] == 'U' ? 8 : 0;
		if ((size_t)(end - c) < 2 + digits)
			break;
		*at += 2 + digits;
		if (c[1] == 'N' || c[1] == '_' ||
		    (digits && tree_is_latin(tree_read_hex(c + 2, digits))))
			return digits == 2;
	}
	return false;
}

/* Whether the value has neither a NUL nor a character beyond ASCII, as most have. */
static bool tree_is_ascii(const struct lb_yaml_node *node)
{
	for (const char *c = node->text; *c; c++)
		if (*c & 0x80)
			return false;
	return !node->has_nul;
}

/* Sets node->bytes, if the value has escapes \xNN from \x80 on, or a NUL. */
static int tree_set_bytes(struct parser *p, const yaml_event_t *event, struct lb_yaml_node *node)
{
	const char *value = (const char *)event->data.scalar.value;
	const char *end = value + event->data.scalar.length;
	const char *from = tree_find_char(p, event->start_mark.index);
	const char *to = tree_find_char(p, event->end_mark.index);
	char *out = malloc(event->data.scalar.length + 1);
	bool differs = memchr(value, 0, event->data.scalar.length);

	if (!out)
		return -ENOMEM;
	node->bytes = out;
	while (value < end) {
		uint8_t c = (uint8_t)*value;

		if ((c == 0xc2 || c == 0xc3) && tree_next_is_byte(&from, to)) {
			*out++ = (char)((c & 3) << 6 | (value[1] & 0x3f));
			value += 2;
			differs = true;
		} else {
			*out++ = *value++;
		}
	}
	if (differs)
		node->bytes_count = (size_t)(out - node->bytes);
	else
		free(LB_TAKE_PTR(node->bytes));
	return 0;
}

/* Copies the value of a scalar. A NUL becomes another character that hardly any key accepts. */
static int tree_set_text(struct parser *p, struct lb_yaml_node *node, const char *value, size_t len)
{
	node->text = node->packed ? tree_allocate(&p->doc, len + 1) : malloc(len + 1);
	if (!node->text)
		return -ENOMEM;
	for (size_t i = 0; i < len; i++) {
		node->has_nul |= !value[i];
		node->text[i] = value[i] ? value[i] : '\x01';
	}
	node->text[len] = '\0';
	return 0;
}

/* Keeps what a scalar with the tag !env has in the file, and lets the caller expand it. */
static int tree_expand(struct parser *p, yaml_mark_t mark, struct lb_yaml_node *node)
{
	size_t size = node->bytes ? node->bytes_count : node->text_bytes;
	int r;

	node->written = calloc(1, size + 1);
	if (!node->written)
		return -ENOMEM;
	memcpy(node->written, node->bytes ? node->bytes : node->text, size);
	node->written_count = size;
	r = p->options->expand ? p->options->expand(p->options->arg, node) : 0;
	if (r)
		return r;
	/* Both forms are kept, so both count. */
	size = strlen(node->text);
	node->text_bytes += (uint32_t)size;
	return tree_charge_text(p, mark, size);
}

static int tree_parse_scalar(struct parser *p, const yaml_event_t *event, struct lb_yaml_node **ret)
{
	struct lb_yaml_node *node;
	int r;

	r = tree_new_node(p, event->start_mark, LB_YAML_SCALAR, &node);
	if (!r)
		r = tree_charge_text(p, event->start_mark, event->data.scalar.length);
	if (r)
		return r;
	/* The expansion of !env replaces the text. */
	node->packed = !event->data.scalar.tag;
	r = tree_set_text(p, node, (const char *)event->data.scalar.value,
			  event->data.scalar.length);
	if (r)
		return r;
	node->text_bytes = (uint32_t)event->data.scalar.length;
	node->plain = event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE;
	node->escapes = event->data.scalar.style == YAML_DOUBLE_QUOTED_SCALAR_STYLE;
	*ret = node;
	r = node->escapes && !tree_is_ascii(node) ? tree_set_bytes(p, event, node) : 0;
	return !r && event->data.scalar.tag ? tree_expand(p, event->start_mark, node) : r;
}

/* --- collections ------------------------------------------------------------------------------ */

static int tree_append(struct lb_yaml_node ***items, size_t count, struct lb_yaml_node *item)
{
	if (LB_ARRAY_GROW(*items, count))
		return -ENOMEM;
	(*items)[count] = item;
	return 0;
}

static int tree_append_child(struct lb_yaml_node *node, struct lb_yaml_node *child)
{
	int r;

	r = tree_append(&node->items, node->count, child);
	if (r)
		return r;
	node->count++;
	node->weight += child->weight; /* cannot overflow: tree_charge() bounds the sum */
	node->text_bytes += child->text_bytes;
	if (node->height <= child->height)
		node->height = child->height + 1;
	return 0;
}

static int tree_parse_sequence(struct parser *p, struct lb_yaml_node *node, uint32_t depth)
{
	for (;;) {
		struct lb_yaml_node *child;
		yaml_event_t event;
		int r;

		r = tree_next_event(p, &event);
		if (r)
			return r;
		if (event.type == YAML_SEQUENCE_END_EVENT) {
			yaml_event_delete(&event);
			return 0;
		}
		r = tree_parse_node(p, &event, depth + 1, &child);
		if (!r)
			r = tree_append_child(node, child);
		if (r)
			return r;
	}
}

/* Returns the position of <key> among the first <count> keys, or <count> when it is not there. */
static size_t tree_find_among(const struct lb_yaml_node *map, size_t count, const char *key)
{
	size_t i = 0;

	/* The first letter tells most keys apart, without a call. */
	while (i < count &&
	       (map->keys[i]->text[0] != key[0] || strcmp(map->keys[i]->text, key) != 0))
		i++;
	return i;
}

static size_t tree_find(const struct lb_yaml_node *map, const char *key)
{
	return tree_find_among(map, map->count, key);
}

/* Checks invariant I2 for the next key of <node>. */
static int tree_check_key(struct parser *p, yaml_mark_t mark, const struct lb_yaml_node *node,
			  const struct lb_yaml_node *key, const struct lb_yaml_node *value)
{
	size_t first;

	if (key->kind != LB_YAML_SCALAR)
		return fail(p, mark, "a key must be a word, not a list or a mapping");
	if (key->written)
		return fail(p, mark, "!env stands before a value, not before a key");
	if (!key->text[0])
		return fail(p, mark, "a key is empty");
	if (key->has_nul)
		return fail(p, mark, LB_YAML_NUL);
	first = tree_find(node, key->text);
	if (first < node->count && !lb_yaml_is_proper_pair(key, value))
		return fail(p, mark, "duplicate key, first given in line %u",
			    node->keys[first]->line);
	if (first < node->count)
		return fail(p, mark, "duplicate key \"%.80s\", first given in line %u", key->text,
			    node->keys[first]->line);
	if (node->count == LB_YAML_KEYS_MAX)
		return fail(p, mark, "more than %u keys in one mapping", LB_YAML_KEYS_MAX);
	return 0;
}

static int tree_add_pair(struct lb_yaml_node *node, struct lb_yaml_node *key,
			 struct lb_yaml_node *value)
{
	int r = tree_append(&node->keys, node->count, key);

	node->text_bytes += key->text_bytes;
	return r ? r : tree_append_child(node, value);
}

/* Notes that pair number <i> of <node> has won against the merged value <loser>. */
static int tree_note_replaced(struct parser *p, struct lb_yaml_node *node, size_t i,
			      struct lb_yaml_node *loser)
{
	struct lb_yaml_node *key = node->keys[i], *copy, *losers;

	if (loser->kind != LB_YAML_MAPPING || node->items[i]->kind != LB_YAML_MAPPING)
		return 0;
	/* Other mappings may share the key, so this one gets a copy. Its line tells its owner. */
	if (key->replaced && key->replaced->line == node->line &&
	    key->replaced->column == node->column)
		return tree_append_child(key->replaced, loser);
	copy = lb_yaml_new(&p->doc, LB_YAML_SCALAR, key);
	losers = lb_yaml_new(&p->doc, LB_YAML_SEQUENCE, node);
	if (!copy || !losers || tree_set_text(p, copy, key->text, key->text_bytes))
		return -ENOMEM;
	copy->plain = key->plain;
	copy->text_bytes = key->text_bytes;
	copy->replaced = losers;
	node->keys[i] = copy;
	return tree_append_child(losers, loser);
}

/*
 * Adds the pairs of <from> whose keys <node> does not have: the merge key `<<`,
 * yaml.org/type/merge.
 */
static int tree_merge(struct parser *p, yaml_mark_t mark, struct lb_yaml_node *node,
		      const struct lb_yaml_node *from)
{
	size_t own = node->count; /* the keys of <from> differ from each other */
	size_t same;
	int r = 0;

	if (from->kind == LB_YAML_SCALAR)
		return fail(p, mark, "<< takes a mapping, or a list of them");
	for (size_t i = 0; i < from->count && !r; i++) {
		if (from->kind == LB_YAML_SEQUENCE && from->items[i]->kind != LB_YAML_MAPPING)
			r = fail(p, mark, "<< takes a mapping, or a list of them");
		else if (from->kind == LB_YAML_SEQUENCE)
			r = tree_merge(p, mark, node, from->items[i]);
		else if ((same = tree_find_among(node, own, from->keys[i]->text)) < own)
			r = tree_note_replaced(p, node, same, from->items[i]);
		else if (node->count == LB_YAML_KEYS_MAX)
			r = fail(p, mark, "more than %u keys in one mapping", LB_YAML_KEYS_MAX);
		else
			r = tree_add_pair(node, from->keys[i], from->items[i]);
	}
	return r;
}

/* Reads the next key and its value. At the end of the mapping *key is NULL. */
static int tree_parse_pair(struct parser *p, uint32_t depth, yaml_mark_t *mark,
			   struct lb_yaml_node **key, struct lb_yaml_node **value)
{
	yaml_event_t event;
	int r = tree_next_event(p, &event);

	if (r)
		return r;
	if (event.type == YAML_MAPPING_END_EVENT) {
		yaml_event_delete(&event);
		*key = NULL;
		return 0;
	}
	*mark = event.start_mark;
	r = tree_parse_node(p, &event, depth + 1, key);
	if (!r)
		r = tree_next_event(p, &event);
	return r ? r : tree_parse_node(p, &event, depth + 1, value);
}

static bool tree_is_merge(const struct lb_yaml_node *key)
{
	return key->kind == LB_YAML_SCALAR && key->plain && !key->written &&
	       !strcmp(key->text, "<<");
}

static int tree_parse_mapping(struct parser *p, struct lb_yaml_node *node, uint32_t depth)
{
	struct lb_yaml_node *key, *value, *merged = NULL;
	yaml_mark_t mark, merge_mark = {0};

	for (;;) {
		int r = tree_parse_pair(p, depth, &mark, &key, &value);

		if (r)
			return r;
		if (!key)
			return merged ? tree_merge(p, merge_mark, node, merged) : 0;
		if (tree_is_merge(key) && merged)
			return fail(p, mark,
				    "a second <<, the first is in line %zu; write one with a list: "
				    "`<<: [*first, *second]`, where the first wins",
				    merge_mark.line + 1);
		if (tree_is_merge(key)) {
			p->ties++;
			merged = value;
			merge_mark = mark;
			continue;
		}
		r = tree_check_key(p, mark, node, key, value);
		if (!r)
			r = tree_add_pair(node, key, value);
		if (r)
			return r;
	}
}

static int tree_parse_collection(struct parser *p, const yaml_event_t *event, uint32_t depth,
				 struct lb_yaml_node **ret)
{
	bool mapping = event->type == YAML_MAPPING_START_EVENT;
	const uint32_t ties = p->ties;
	struct lb_yaml_node *node;
	int r;

	r = tree_new_node(p, event->start_mark, mapping ? LB_YAML_MAPPING : LB_YAML_SEQUENCE,
			  &node);
	if (!r)
		r = mapping ? tree_parse_mapping(p, node, depth)
			    : tree_parse_sequence(p, node, depth);
	if (r)
		return r;
	node->end_line = (uint32_t)p->end.line + 1;
	node->end_column = (uint32_t)p->end.column + 1;
	node->is_tied = p->ties != ties;
	*ret = node;
	return 0;
}

/* Reads the node that starts with <event>, which it consumes. */
static int tree_parse_node(struct parser *p, yaml_event_t *event, uint32_t depth,
			   struct lb_yaml_node **ret)
{
	struct lb_yaml_node *node = NULL;
	const char *anchor, *tag;
	int r;

	tree_get_properties(event, &anchor, &tag);
	if (depth >= LB_YAML_DEPTH_MAX)
		r = fail(p, event->start_mark, "nested more than %u levels deep",
			 LB_YAML_DEPTH_MAX);
	else if (tag && strcmp(tag, "!env") != 0)
		r = fail(p, event->start_mark,
			 "tags other than !env are not supported; a text that begins with ! needs "
			 "quotes");
	else if (tag && event->type != YAML_SCALAR_EVENT)
		r = fail(p, event->start_mark,
			 "!env takes a text, not a list or a mapping; put it before each value");
	else if (event->type == YAML_ALIAS_EVENT)
		r = tree_resolve_alias(p, event, depth, &node);
	else if (event->type == YAML_SCALAR_EVENT)
		r = tree_parse_scalar(p, event, &node);
	else
		r = tree_parse_collection(p, event, depth, &node);
	p->ties += anchor || tag || event->type == YAML_ALIAS_EVENT;
	if (!r && anchor)
		r = tree_remember_anchor(p, event->start_mark, anchor, node);
	yaml_event_delete(event);
	if (r)
		return r;
	*ret = node;
	return 0;
}

/* Takes the next event. It is an error, with the text <problem>, if it is not of <type>. */
static int tree_expect_event(struct parser *p, yaml_event_type_t type, const char *problem)
{
	yaml_event_t event;
	int r;

	r = tree_next_event(p, &event);
	if (r)
		return r;
	if (event.type != type)
		r = fail(p, event.start_mark, "%s", problem);
	yaml_event_delete(&event);
	return r;
}

/* Whether <event> is the value of a document that has nothing but `---` and comments. */
static bool tree_is_nothing(const yaml_event_t *event)
{
	return event->type == YAML_SCALAR_EVENT && !event->data.scalar.length &&
	       event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE && !event->data.scalar.tag;
}

/* Reads to the end of the file. Templates often leave empty documents there. */
static int tree_parse_rest(struct parser *p)
{
	yaml_mark_t begin = {0};
	bool ended = false;
	int r = 0;

	while (!r && !ended) {
		yaml_event_t event;

		r = tree_next_event(p, &event);
		if (r)
			return r;
		ended = event.type == YAML_STREAM_END_EVENT;
		if (event.type == YAML_DOCUMENT_START_EVENT)
			begin = event.start_mark;
		else if (!ended && event.type != YAML_DOCUMENT_END_EVENT &&
			 !tree_is_nothing(&event))
			r = fail(p, begin, "a second document: the file must hold exactly one");
		yaml_event_delete(&event);
	}
	return r;
}

static int tree_parse_stream(struct parser *p, struct lb_yaml_node **ret)
{
	struct lb_yaml_node *root;
	yaml_event_t event;
	yaml_mark_t mark;
	bool empty;
	int r;

	r = tree_expect_event(p, YAML_STREAM_START_EVENT, "not a YAML stream");
	if (!r)
		r = tree_next_event(p, &event);
	if (r)
		return r;
	mark = event.start_mark;
	empty = event.type != YAML_DOCUMENT_START_EVENT;
	yaml_event_delete(&event);
	if (empty)
		return p->options->may_be_empty ? tree_new_node(p, mark, LB_YAML_MAPPING, ret)
						: fail(p, mark, "the file is empty");
	r = tree_next_event(p, &event);
	if (r)
		return r;
	empty = p->options->may_be_empty && tree_is_nothing(&event);
	r = tree_parse_node(p, &event, 0, &root);
	if (!r && empty)
		r = tree_new_node(p, mark, LB_YAML_MAPPING, &root);
	if (!r)
		r = tree_parse_rest(p);
	if (r)
		return r;
	*ret = root;
	return 0;
}

static void tree_free_nodes(struct lb_yaml *doc)
{
	for (struct lb_yaml_node *node = doc->all; node; node = node->next) {
		if (!node->packed)
			free(node->text);
		free(node->bytes);
		free(node->written);
		free(node->items);
		free(node->keys);
	}
	while (doc->chunks) {
		struct lb_yaml_chunk *chunk = doc->chunks;

		doc->chunks = chunk->next;
		free(chunk);
	}
}

static int tree_check_directives(struct parser *p)
{
	const char *at = p->data, *end = p->data + p->size;

	for (unsigned int n = 0; (at = memmem(at, (size_t)(end - at), "%TAG", 4)); n++, at++)
		if (n == TAG_DIRECTIVES_MAX)
			return fail(p, tree_mark_of_offset(p, (size_t)(at - p->data)),
				    "%%TAG more than %u times: tags are not supported",
				    TAG_DIRECTIVES_MAX);
	return 0;
}

static int tree_parse(struct parser *p, struct lb_yaml **ret)
{
	struct lb_yaml_node *root;
	struct lb_yaml *doc;
	const char *nul = memchr(p->data, 0, p->size);
	int r;

	if (p->size > LB_YAML_BYTES_MAX)
		return fail(p, (yaml_mark_t){0}, "too large: more than %u bytes",
			    LB_YAML_BYTES_MAX);
	/* libyaml could read UTF-16, but most other tools that handle this file could not. */
	if (p->size >= 2 &&
	    (memcmp(p->data, "\xff\xfe", 2) == 0 || memcmp(p->data, "\xfe\xff", 2) == 0))
		return fail(p, (yaml_mark_t){0}, "this is UTF-16: save the file as UTF-8");
	if (nul)
		return fail(p, tree_mark_of_offset(p, (size_t)(nul - p->data)),
			    "not text: a NUL byte");
	yaml_parser_set_input_string(&p->yaml, (const unsigned char *)p->data, p->size);
	r = tree_check_directives(p);
	if (!r)
		r = tree_parse_stream(p, &root);
	if (r)
		return r;
	doc = malloc(sizeof(*doc));
	if (!doc)
		return -ENOMEM;
	*doc = (struct lb_yaml){.root = root,
				.all = p->doc.all,
				.chunks = p->doc.chunks,
				.parsed = p->total,
				.parsed_bytes = p->text_bytes};
	p->doc.all = NULL;
	p->doc.chunks = NULL;
	*ret = doc;
	return 0;
}

int lb_yaml_parse(struct lb_yaml **ret, const char *data, size_t size,
		  const struct lb_yaml_options *options, struct lb_yaml_error *error)
{
	struct parser *p = calloc(1, sizeof(*p));
	int r;

	if (!p)
		return -ENOMEM;
	if (!yaml_parser_initialize(&p->yaml)) {
		free(p);
		return -ENOMEM;
	}
	p->data = size ? data : "";
	p->size = size;
	/* libyaml does not count a byte order mark. */
	p->char_offset = size >= 3 && !memcmp(data, "\xef\xbb\xbf", 3) ? 3 : 0;
	p->options = options;
	p->error = error;
	r = tree_parse(p, ret);
	yaml_parser_delete(&p->yaml);
	for (size_t i = 0; i < p->anchors_count; i++)
		free(p->anchors[i].name);
	tree_free_nodes(&p->doc);
	free(p);
	return r;
}

struct lb_yaml_node *lb_yaml_new(struct lb_yaml *doc, enum lb_yaml_kind kind,
				 const struct lb_yaml_node *at)
{
	struct lb_yaml_node *node = tree_allocate(doc, sizeof(*node));

	if (!node)
		return NULL;
	*node = (struct lb_yaml_node){.kind = kind,
				      .line = at->line,
				      .column = at->column,
				      .next = doc->all,
				      .weight = 1,
				      .height = 1};
	doc->all = node;
	return node;
}

int lb_yaml_add(struct lb_yaml_node *node, struct lb_yaml_node *key, struct lb_yaml_node *value)
{
	return key ? tree_add_pair(node, key, value) : tree_append_child(node, value);
}

void lb_yaml_adopt(struct lb_yaml *doc, struct lb_yaml **other, uint32_t lines)
{
	struct lb_yaml_node **end = &(*other)->all;
	struct lb_yaml_chunk **last = &(*other)->chunks;

	for (; *end; end = &(*end)->next)
		(*end)->line += lines;
	*end = doc->all;
	doc->all = (*other)->all;
	while (*last)
		last = &(*last)->next;
	*last = doc->chunks;
	doc->chunks = (*other)->chunks;
	free(LB_TAKE_PTR(*other));
}

void lb_yaml_free(struct lb_yaml **doc)
{
	if (!*doc)
		return;
	tree_free_nodes(*doc);
	free(*doc);
	*doc = NULL;
}

bool lb_yaml_is_proper_pair(const struct lb_yaml_node *key, const struct lb_yaml_node *value)
{
	for (const char *c = key->text; *c; c++)
		if (!isalnum((unsigned char)*c) && *c != '_' && *c != '-')
			return false;
	return !value->plain || value->text[0];
}

const struct lb_yaml_node *lb_yaml_get(const struct lb_yaml_node *map, const char *key)
{
	size_t i;

	if (!map || map->kind != LB_YAML_MAPPING)
		return NULL;
	i = tree_find(map, key);
	return i < map->count ? map->items[i] : NULL;
}

const struct lb_yaml_node *lb_yaml_get_key(const struct lb_yaml_node *map, const char *key)
{
	size_t i;

	if (!map || map->kind != LB_YAML_MAPPING)
		return NULL;
	i = tree_find(map, key);
	return i < map->count ? map->keys[i] : NULL;
}

const struct lb_yaml_node *lb_yaml_at(const struct lb_yaml_node *sequence, size_t index)
{
	if (sequence && sequence->kind != LB_YAML_SEQUENCE)
		return index ? NULL : sequence;
	return sequence && index < sequence->count ? sequence->items[index] : NULL;
}
