/* SPDX-License-Identifier: MIT */
/* The new lb.yaml as a tree. Keys stand in the order in which they were first set. */
#ifndef LB_IMPORT_OUTPUT_H
#define LB_IMPORT_OUTPUT_H

#include "tools/lb-import/statement.h"

#define LB_OUTPUT_COLUMNS 100u

#define LB_SECOND 1000ull
#define LB_MINUTE (60 * LB_SECOND)
#define LB_HOUR   (60 * LB_MINUTE)
#define LB_DAY    (24 * LB_HOUR)

enum lb_node_kind {
	LB_NODE_WORD, /* a number, a time or a word of lb.yaml */
	LB_NODE_TEXT, /* from the original, and quoted where it must be; see word.h */
	LB_NODE_LIST,
	LB_NODE_MAP,
};

struct lb_node {
	enum lb_node_kind kind;
	const char *key; /* NULL in a list */
	const char *text;
	const char *sample;         /* stands for a text with variables while the tree is checked */
	const struct lb_stmt *from; /* where the original says it; by default that of the parent */
	bool is_implied;            /* in `listen`: the IPv4 half of a socket for both families */
	struct lb_node *parent, *first, *last, *previous, *next;
	size_t count;
};

struct lb_node *lb_node_new(const struct lb_stmt *from, enum lb_node_kind kind);
/* Takes <node> out of its parent, and puts it at the end of <parent> unless that is NULL. */
void lb_node_move(struct lb_node *node, struct lb_node *parent);
bool lb_node_equal(const struct lb_node *a, const struct lb_node *b);

/*
 * <path> is a key or a path like "timeouts.idle_ms". The functions that set a value make the
 * mappings on the way. "backends[]" adds an entry to a list.
 */
struct lb_node *lb_node_get(const struct lb_node *map, const char *path); /* NULL: none */
struct lb_node *lb_node_map(struct lb_node *map, const char *path);
struct lb_node *lb_node_word(struct lb_node *map, const char *path, const char *word);
struct lb_node *lb_node_text(struct lb_node *map, const char *path, const char *text);
struct lb_node *lb_node_number(struct lb_node *map, const char *path, uint64_t number);
struct lb_node *lb_node_time(struct lb_node *map, const char *path, uint64_t ms);

/* Adds a rule, which new remarks are then about. A name that is taken gets a number. */
struct lb_node *lb_output_rule(const struct lb_stmt *from, const char *name);
/* Gives <entry>, which is the last of its list, a `name` that no other entry has. */
void lb_output_name(struct lb_node *entry, const char *name);

#define lb_node_each(child, node) \
	for (struct lb_node *child = (node) ? (node)->first : NULL; child; child = child->next)

#endif
