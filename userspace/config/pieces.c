/* SPDX-License-Identifier: MIT */
/* See config/pieces.h. Pieces are compared by their bytes, so no collision can hide a change. */
#include "config/pieces.h"

#include <errno.h>
#include <string.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "config/listen_names.h"
#include "config/yaml.h"

#define PLACEHOLDER "{}"
/* A file with more is too large, or its pieces are no rules. */
#define PIECES_MAX 16384u

struct line {
	const char *start;
	const char *first, *end; /* of its characters, without spaces around them */
	const char *next;        /* the start of the next line, or the end of the text */
	uint32_t number;
	bool is_last; /* it has no newline */
};

struct cursor {
	const char *at;
	uint32_t line, column; /* from 1; the column in characters */
};

static bool pieces_has_braces(const struct lb_piece *p)
{
	return *p->text == '{';
}

/* --- mappings in braces ----------------------------------------------------------------------- */

static void pieces_move(struct cursor *c, const char *to)
{
	for (const char *newline; (newline = memchr(c->at, '\n', (size_t)(to - c->at)));)
		*c = (struct cursor){newline + 1, c->line + 1, 1};
	for (; c->at < to; c->at++)
		c->column += (*c->at & 0xc0) != 0x80;
}

/* Returns the first character from <at> on that is not in <set>, or <end>. */
static const char *pieces_skip(const char *at, const char *end, const char *set)
{
	while (at < end && *at && strchr(set, *at))
		at++;
	return at;
}

/* Returns the end of the mapping that begins at <at>, or NULL. Quotes may mislead this. */
static const char *pieces_match_brace(const char *at, const char *end)
{
	for (size_t depth = 0; at && at < end; at = at ? at + 1 : NULL) {
		if (*at == '"' || *at == '\'')
			at = memchr(at + 1, *at, (size_t)(end - at - 1));
		else if (*at == '{')
			depth++;
		else if (*at == '}' && !--depth)
			return at + 1;
	}
	return NULL;
}

/* Adds the mappings of a list, which go from <at> on. <c> is not behind that. */
static int pieces_add_mappings(struct lb_pieces *pieces, struct cursor *c, const char *at,
			       const char *end)
{
	while (pieces->count < PIECES_MAX) {
		const char *open = pieces_skip(at, end, " \r\n,");
		struct lb_piece p = {.text = open};

		at = open < end && *open == '{' ? pieces_match_brace(open, end) : NULL;
		if (!at)
			break;
		pieces_move(c, open);
		p.line = c->line;
		p.column = c->column;
		pieces_move(c, at);
		p.end_line = c->line;
		p.end_column = c->column;
		p.size = (uint32_t)(at - open);
		if (LB_ARRAY_APPEND(pieces->all, pieces->count, p))
			return -ENOMEM;
	}
	return 0;
}

static int pieces_find_mappings(struct lb_pieces *pieces, const char *text, const char *end)
{
	struct cursor c = {text, 1, 1};
	const char *at = text;

	while ((at = memmem(at, (size_t)(end - at), "rules", strlen("rules")))) {
		at = pieces_skip(at + strlen("rules"), end, "\"': ");
		if (end - at < 2 || *at != '[')
			continue;
		at = pieces_skip(at + 1, end, " \r\n");
		if (at < end && *at == '{')
			return pieces_add_mappings(pieces, &c, at, end);
	}
	return 0;
}

/* --- items of a list -------------------------------------------------------------------------- */

/* Moves <l> on to the next line before <end>. False: there is none. */
static bool pieces_next_line(struct line *l, const char *end)
{
	const char *newline = memchr(l->next, '\n', (size_t)(end - l->next));

	*l = (struct line){.start = l->next,
			   .first = l->next,
			   .end = newline ?: end,
			   .next = newline ? newline + 1 : end,
			   .number = l->number + 1,
			   .is_last = !newline};
	while (l->first < l->end && *l->first == ' ')
		l->first++;
	while (l->end > l->first && (l->end[-1] == ' ' || l->end[-1] == '\r'))
		l->end--;
	return l->start < end;
}

/* Returns the column of what follows the `- ` that <l> begins with; 0: it begins no piece. */
static uint32_t pieces_column_of(const struct line *l)
{
	const char *mapping = pieces_skip(l->first + 1, l->end, " ");

	return *l->first == '-' && mapping > l->first + 1 &&
			       l->end - mapping >= (ptrdiff_t)strlen(PLACEHOLDER)
		       ? (uint32_t)(mapping - l->start) + 1
		       : 0;
}

static int pieces_find_items(struct lb_pieces *pieces, const char *text, const char *end)
{
	struct lb_piece *item = NULL; /* the one that may go on */
	ptrdiff_t indent = 0;         /* of its dash */
	struct line l = {.next = text};

	while (pieces_next_line(&l, end)) {
		const bool is_empty = l.first == l.end || *l.first == '#';

		/* What a tab there means depends on the line before it. */
		if ((!is_empty && *l.first == '\t') || pieces->count == PIECES_MAX) {
			pieces->count = 0;
			return 0;
		}
		if (!is_empty && (!item || l.first - l.start <= indent)) {
			const struct lb_piece p = {
				.text = l.start, .line = l.number, .column = pieces_column_of(&l)};

			if (p.column && LB_ARRAY_APPEND(pieces->all, pieces->count, p))
				return -ENOMEM;
			item = p.column ? &pieces->all[pieces->count - 1] : NULL;
			indent = l.first - l.start;
		}
		if (item) {
			item->size = (uint32_t)(l.next - item->text);
			item->end_line = l.number + !l.is_last;
		}
	}
	return 0;
}

/* --- finding ---------------------------------------------------------------------------------- */

/* Whether libyaml would count the lines in another way, or yaml.c would count directives. */
static bool pieces_is_unusual(const char *text, size_t size)
{
	static const char *const marks[] = {"\xc2\x85", "\xe2\x80\xa8", "\xe2\x80\xa9", "%TAG"};
	const char *end = text + size;

	for (const char *cr = text; (cr = memchr(cr, '\r', (size_t)(end - cr))); cr++)
		if (cr + 1 == end || cr[1] != '\n')
			return true;
	for (size_t i = 0; i < LB_ARRAY_SIZE(marks); i++)
		if (memchr(text, *marks[i], size) && memmem(text, size, marks[i], strlen(marks[i])))
			return true;
	return false;
}

int lb_pieces_find(struct lb_pieces *pieces, const char *text, size_t size)
{
	int err;

	if (pieces_is_unusual(text, size))
		return 0;
	err = pieces_find_mappings(pieces, text, text + size);
	if (!err && !pieces->count)
		err = pieces_find_items(pieces, text, text + size);
	for (size_t i = 0; i < pieces->count; i++)
		pieces->all[i].hash = lb_hash(pieces->all[i].text, pieces->all[i].size);
	return err;
}

/* --- leaving out ------------------------------------------------------------------------------ */

/* Searches from *at on, where the piece is if the order has stayed, and moves that behind it. */
static const struct lb_piece *pieces_find_equal(const struct lb_pieces *pieces,
						const struct lb_piece *p, size_t *at)
{
	for (size_t n = 0, i = *at; n < pieces->count; n++, i++) {
		const struct lb_piece *other;

		i = i < pieces->count ? i : 0;
		other = &pieces->all[i];
		if (other->hash != p->hash)
			continue;
		*at = i + 1;
		return other->size == p->size && !memcmp(other->text, p->text, p->size) ? other
											: NULL;
	}
	return NULL;
}

size_t lb_pieces_recognise(struct lb_pieces *pieces, const struct lb_pieces *before,
			   bool (*may_skip)(void *arg, const struct lb_rule_config *rule),
			   void *arg)
{
	size_t at = 0, count = 0;

	for (size_t i = 0; i < pieces->count; i++) {
		struct lb_piece *p = &pieces->all[i];
		const struct lb_piece *was = pieces_find_equal(before, p, &at);

		if (!was || !was->rule || !may_skip(arg, was->rule))
			continue;
		p->rule = was->rule;
		p->weight = was->weight;
		p->text_bytes = was->text_bytes;
		count++;
	}
	return count;
}

static char *pieces_fill(char *to, char c, size_t count)
{
	return (char *)memset(to, c, count) + count;
}

/* Writes what stands for the mapping of <p>. <end> is that of the text. Returns the end of <to>. */
static char *pieces_put_placeholder(char *to, const struct lb_piece *p, const char *end)
{
	const char *next = pieces_skip(p->text + p->size, end, ", \r");
	const uint32_t breaks = p->end_line - p->line;

	if (!pieces_has_braces(p))
		return pieces_fill(mempcpy(to, PLACEHOLDER, strlen(PLACEHOLDER)), '\n', breaks);
	*to = '{';
	to = pieces_fill(to + 1, '\n', breaks);
	/* Parsing spaces takes time too, and only what follows in the same line needs them. */
	if (next < end && *next != '\n')
		to = pieces_fill(to, ' ', p->end_column - 2 - (breaks ? 0 : p->column));
	*to = '}';
	return to + 1;
}

size_t lb_pieces_shorten(const struct lb_pieces *pieces, const char *text, size_t size, char *out)
{
	const char *from = text;
	char *to = out;

	for (size_t i = 0; i < pieces->count; i++) {
		const struct lb_piece *p = &pieces->all[i];
		const char *mapping = p->text + (pieces_has_braces(p) ? 0 : p->column - 1);

		if (!p->rule)
			continue;
		to = mempcpy(to, from, (size_t)(mapping - from));
		to = pieces_put_placeholder(to, p, text + size);
		from = p->text + p->size;
	}
	return (size_t)((char *)mempcpy(to, from, (size_t)(text + size - from)) - out);
}

struct lb_yaml *lb_pieces_build(const struct lb_pieces *pieces)
{
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = calloc(1, sizeof(*doc));
	struct lb_yaml_node at = {.line = 1, .column = 1}, *key, *list;

	if (!doc)
		return NULL;
	doc->root = lb_yaml_new(doc, LB_YAML_MAPPING, &at);
	key = lb_yaml_new(doc, LB_YAML_SCALAR, &at);
	list = lb_yaml_new(doc, LB_YAML_SEQUENCE, &at);
	if (!doc->root || !key || !list)
		return NULL;
	key->text = strdup("rules");
	for (size_t i = 0; i < pieces->count; i++) {
		struct lb_yaml_node *rule;

		at.line = pieces->all[i].line;
		at.column = pieces->all[i].column;
		rule = lb_yaml_new(doc, LB_YAML_MAPPING, &at);
		if (!rule || lb_yaml_add(list, NULL, rule))
			return NULL;
	}
	return key->text && !lb_yaml_add(doc->root, key, list) ? LB_TAKE_PTR(doc) : NULL;
}

/* --- confirming ------------------------------------------------------------------------------- */

/* Whether <node>, which begins with <p>, ends with it too. */
static bool pieces_ends_with(const struct lb_piece *p, const struct lb_yaml_node *node)
{
	if (pieces_has_braces(p))
		return node->end_line == p->end_line && node->end_column == p->end_column;
	return node->end_line < p->end_line ||
	       (node->end_line == p->end_line &&
		(node->end_column == 1 || p->text[p->size - 1] != '\n'));
}

/* Whether the rule listens at a host name, whose addresses may change while the text stays. */
static bool pieces_has_name(const struct lb_yaml_node *rule)
{
	const struct lb_yaml_node *list = lb_yaml_get(rule, "listen"), *entry;

	for (size_t i = 0; (entry = lb_yaml_at(list, i)); i++)
		if (entry->text && lb_config_is_listen_name(entry->text))
			return true;
	return false;
}

/* Moves *item on to the item of <rules> that begins with <p>, and returns it. NULL: none does. */
static struct lb_yaml_node *pieces_find_node(const struct lb_piece *p,
					     const struct lb_yaml_node *rules, uint32_t *item)
{
	const size_t count = rules && rules->kind == LB_YAML_SEQUENCE ? rules->count : 0;
	const struct lb_yaml_node start = {.line = p->line, .column = p->column};
	struct lb_yaml_node *node;

	while (*item < count && lb_yaml_is_before(rules->items[*item], &start))
		++*item;
	node = *item < count ? rules->items[*item] : NULL;
	return node && node->kind == LB_YAML_MAPPING && !node->is_tied && node->line == p->line &&
			       node->column == p->column
		       ? node
		       : NULL;
}

bool lb_pieces_confirm(struct lb_pieces *pieces, struct lb_yaml *doc)
{
	const struct lb_yaml_node *rules = lb_yaml_get(doc->root, "rules");
	size_t weight = 0, text_bytes = 0;
	uint32_t item = 0;

	pieces->are_all = rules && doc->root->count == 1 && rules->count == pieces->count;
	for (size_t i = 0; i < pieces->count; i++) {
		struct lb_piece *p = &pieces->all[i];
		struct lb_yaml_node *node = pieces_find_node(p, rules, &item);

		if (p->rule && (!node || node->count))
			return false;
		p->is_rule =
			p->rule || (node && pieces_ends_with(p, node) && !pieces_has_name(node));
		p->item = item;
		pieces->are_all &= p->is_rule;
		if (p->rule) {
			node->known = p->rule;
			weight += p->weight;
			text_bytes += p->text_bytes;
		} else if (node) {
			p->weight = node->weight;
			p->text_bytes = node->text_bytes;
		}
	}
	doc->root->weight += (uint32_t)weight;
	doc->root->text_bytes += (uint32_t)text_bytes;
	/* The parser counts keys too, and each value has at most one. */
	return doc->parsed + 2 * weight <= LB_YAML_NODES_MAX &&
	       doc->parsed_bytes + text_bytes <= LB_YAML_TEXT_MAX;
}
