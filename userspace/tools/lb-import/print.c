/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/print.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "base/cleanup.h"
#include "tools/lb-import/remarks.h"

struct printer {
	struct lb_buffer *b;
	bool for_check;
	size_t line_start; /* in <b> */
};

/* Whether every reader of YAML takes <text> for this very text without quotes. */
static bool print_is_plain(const char *text)
{
	static const char *const special[] = {"true", "false", "yes",  "no", "on",
					      "off",  "y",     "null", "n"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(special); i++)
		if (!strcasecmp(text, special[i]))
			return false;
	for (const char *c = text; *c; c++)
		if (!isalnum((unsigned char)*c) && !strchr("._-/", *c))
			return false;
	return isalpha((unsigned char)text[0]) || text[0] == '/';
}

static void print_byte(struct lb_buffer *b, unsigned char byte)
{
	const char *named = byte == '\r'   ? "\\r"
			    : byte == '\n' ? "\\n"
			    : byte == '\t' ? "\\t"
					   : NULL;

	lb_buffer_put(b, named ?: lb_job_print(b->job, "\\x%02x", byte));
}

static void print_text(struct printer *p, const struct lb_node *node)
{
	const char *at = p->for_check && node->sample ? node->sample : node->text;
	bool tagged = !p->for_check && lb_word_has_variable(at);

	if (print_is_plain(at)) {
		lb_buffer_put(p->b, at);
		return;
	}
	lb_buffer_put(p->b, tagged ? "!env \"" : "\"");
	while (*at) {
		size_t size = lb_word_printable(at);

		if (at[0] == LB_MARK && at[1] == '{' && !p->for_check) {
			lb_buffer_put(p->b, "$");
			size = 1;
		} else if (at[0] == LB_MARK && at[1] == '{') {
			lb_buffer_put(p->b, "x");
			size = strcspn(at, "}");
			size += !!at[size];
		} else if (at[0] == LB_MARK && at[1]) {
			print_byte(p->b, (unsigned char)(at[1] - '0'));
			size = 2;
		} else if (!size) {
			print_byte(p->b, (unsigned char)*at);
			size = 1;
		} else {
			lb_buffer_put(p->b, strchr("\"\\", *at)    ? "\\"
					    : tagged && *at == '$' ? "$"
								   : "");
			lb_buffer_add(p->b, at, size);
		}
		at += size;
	}
	lb_buffer_put(p->b, "\"");
}

static void print_flow(struct printer *p, const struct lb_node *node)
{
	if (node->kind == LB_NODE_WORD) {
		lb_buffer_put(p->b, node->text);
		return;
	}
	if (node->kind == LB_NODE_TEXT) {
		print_text(p, node);
		return;
	}
	lb_buffer_put(p->b, node->kind == LB_NODE_MAP ? "{" : "[");
	lb_node_each (child, node) {
		lb_buffer_put(p->b, child->previous ? ", " : "");
		if (child->key) {
			lb_buffer_put(p->b, child->key);
			lb_buffer_put(p->b, ": ");
		}
		print_flow(p, child);
	}
	lb_buffer_put(p->b, node->kind == LB_NODE_MAP ? "}" : "]");
}

static bool print_is_under(const struct lb_node *node, const char *keys)
{
	return node->parent && node->parent->key && lb_word_among(node->parent->key, keys);
}

/* Rules, routes and lists of mappings read better with a line for each entry. */
static bool print_needs_lines(const struct lb_node *node)
{
	if (!node->count)
		return false;
	if (node->key ? !strcmp(node->key, "defaults") : print_is_under(node, "rules|routes"))
		return true;
	lb_node_each (child, node)
		if ((node->kind == LB_NODE_LIST && child->kind == LB_NODE_MAP) ||
		    print_needs_lines(child))
			return true;
	return false;
}

/* Ends the line with <node> if it fits there, or cannot be split. */
static bool print_in_line(struct printer *p, const struct lb_node *node)
{
	size_t before = p->b->size;

	if (print_needs_lines(node))
		return false;
	lb_buffer_put(p->b, " ");
	print_flow(p, node);
	if (node->count && p->b->size - p->line_start > LB_OUTPUT_COLUMNS) {
		p->b->size = before;
		return false;
	}
	lb_buffer_put(p->b, "\n");
	return true;
}

/* <begun>: the line of the first child has its dash already. */
static void print_block(struct printer *p, const struct lb_node *node, size_t indent, bool begun)
{
	lb_node_each (child, node) {
		bool is_rule = !child->key && print_is_under(child, "rules");

		if ((is_rule && child->previous) || (!indent && p->b->size))
			lb_buffer_put(p->b, "\n");
		if (is_rule && !p->for_check)
			lb_remarks_comment(p->b, child, indent);
		if (!begun)
			p->line_start = p->b->size;
		for (size_t i = 0; i < (begun ? 1 : indent); i++)
			lb_buffer_put(p->b, " ");
		begun = false;
		lb_buffer_put(p->b, child->key ?: "-");
		lb_buffer_put(p->b, child->key ? ":" : "");
		if (print_in_line(p, child))
			continue;
		lb_buffer_put(p->b, child->key ? "\n" : "");
		print_block(p, child, indent + 2, !child->key);
	}
}

void lb_print_value(struct lb_buffer *b, const struct lb_node *node)
{
	print_flow(&(struct printer){.b = b}, node);
}

void lb_print(struct lb_buffer *b, const struct lb_node *root, bool for_check)
{
	struct printer p = {.b = b, .for_check = for_check};

	print_block(&p, root, 0, false);
}
