/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/output.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>

#include "base/cleanup.h"
#include "config/rule_config.h"

#define NAME_BYTES_MAX (LB_BACKEND_NAME_BYTES - 8) /* leaves space for a number */

struct lb_node *lb_node_new(const struct lb_stmt *from, enum lb_node_kind kind)
{
	struct lb_node *node = lb_job_new(from->job, struct lb_node);

	node->kind = kind;
	node->from = from;
	return node;
}

void lb_node_move(struct lb_node *node, struct lb_node *parent)
{
	if (node->parent) {
		*(node->previous ? &node->previous->next : &node->parent->first) = node->next;
		*(node->next ? &node->next->previous : &node->parent->last) = node->previous;
		node->parent->count--;
	}
	node->parent = parent;
	node->next = NULL;
	node->previous = parent ? parent->last : NULL;
	if (!parent)
		return;
	*(parent->last ? &parent->last->next : &parent->first) = node;
	parent->last = node;
	parent->count++;
}

bool lb_node_equal(const struct lb_node *a, const struct lb_node *b)
{
	if (a->kind != b->kind || a->count != b->count || strcmp(a->key ?: "", b->key ?: "") ||
	    strcmp(a->text ?: "", b->text ?: ""))
		return false;
	for (a = a->first, b = b->first; a && b; a = a->next, b = b->next)
		if (!lb_node_equal(a, b))
			return false;
	return true;
}

static struct lb_node *output_child(const struct lb_node *map, const char *key, size_t size)
{
	lb_node_each (child, map)
		if (child->key && !strncmp(child->key, key, size) && !child->key[size])
			return child;
	return NULL;
}

struct lb_node *lb_node_get(const struct lb_node *map, const char *path)
{
	size_t size = strcspn(path, ".");
	struct lb_node *child = output_child(map, path, size);

	return child && path[size] ? lb_node_get(child, path + size + 1) : child;
}

static struct lb_node *output_make(struct lb_node *map, const char *path, enum lb_node_kind kind)
{
	size_t size = strcspn(path, ".[");
	struct lb_node *child = output_child(map, path, size), *entry;

	if (!child) {
		child = lb_node_new(map->from, path[size] == '[' ? LB_NODE_LIST : LB_NODE_MAP);
		child->key = lb_job_copy(map->from->job, path, size);
		lb_node_move(child, map);
	}
	if (path[size] == '.')
		return output_make(child, path + size + 1, kind);
	if (!path[size]) {
		child->kind = kind;
		return child;
	}
	entry = lb_node_new(map->from, kind);
	lb_node_move(entry, child);
	return entry;
}

struct lb_node *lb_node_map(struct lb_node *map, const char *path)
{
	return output_make(map, path, LB_NODE_MAP);
}

struct lb_node *lb_node_word(struct lb_node *map, const char *path, const char *word)
{
	struct lb_node *node = output_make(map, path, LB_NODE_WORD);

	node->text = word;
	return node;
}

struct lb_node *lb_node_text(struct lb_node *map, const char *path, const char *text)
{
	struct lb_node *node = output_make(map, path, LB_NODE_TEXT);

	node->text = text;
	return node;
}

struct lb_node *lb_node_number(struct lb_node *map, const char *path, uint64_t number)
{
	return lb_node_word(map, path, lb_job_print(map->from->job, "%" PRIu64, number));
}

struct lb_node *lb_node_time(struct lb_node *map, const char *path, uint64_t ms)
{
	static const struct {
		uint64_t ms;
		const char *name;
	} units[] = {
		{LB_DAY, "d"}, {LB_HOUR, "h"}, {LB_MINUTE, "min"}, {LB_SECOND, "s"}, {1, "ms"}};
	size_t i = 0;

	if (!ms)
		return lb_node_word(map, path, "0");
	while (i + 1 < LB_ARRAY_SIZE(units) && ms % units[i].ms)
		i++;
	return lb_node_word(
		map, path,
		lb_job_print(map->from->job, "%" PRIu64 "%s", ms / units[i].ms, units[i].name));
}

static bool output_is_taken(const struct lb_node *list, const char *name)
{
	lb_node_each (entry, list) {
		const struct lb_node *other = lb_node_get(entry, "name");

		lb_job_spend(list->from->job, 4);
		if (other && !strcmp(other->text, name))
			return true;
	}
	return false;
}

void lb_output_name(struct lb_node *entry, const char *name)
{
	struct lb_job *job = entry->from->job;
	char *base = lb_job_print(job, "%.*s", NAME_BYTES_MAX, name[0] ? name : "unnamed");

	for (char *c = base; *c; c++)
		if (!isalnum((unsigned char)*c) && !strchr("._-", *c))
			*c = '_';
	name = base;
	/* Large steps find a free number soon where thousands of entries have one name. */
	for (size_t n = 2; output_is_taken(entry->parent, name);
	     n = n > 8 ? n + entry->parent->count : n + 1)
		name = lb_job_print(job, "%s-%zu", base, n);
	lb_node_text(entry, "name", name);
}

struct lb_node *lb_output_rule(const struct lb_stmt *from, const char *name)
{
	struct lb_node *rule = lb_node_map(from->job->root, "rules[]");

	rule->from = from;
	lb_output_name(rule, name);
	from->job->rule = rule;
	return rule;
}
