/* SPDX-License-Identifier: MIT */
/*
 * Finds the rules in the text of a file without parsing it, so that a load can leave out those that
 * it knows. A *piece* is a part of the text that looks like a rule: an item of a list that begins
 * with `- `, or a mapping in braces within `rules: [..]`, as in JSON.
 *
 * That is only a guess, and the parser confirms it. It must have found exactly one rule in the old
 * piece, and must find the placeholder for the new one in the list `rules`.
 */
#ifndef LB_CONFIG_PIECES_H
#define LB_CONFIG_PIECES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct lb_rule_config;
struct lb_yaml;

struct lb_piece {
	const char *text; /* borrowed from the file */
	uint32_t size;
	uint64_t hash;
	uint32_t line, column; /* where its mapping begins, from 1 */
	uint32_t end_line,
		end_column; /* behind <text>; an item has whole lines, and the column 0 */
	/* The parser has confirmed it, and its rule follows from <text> alone. */
	bool is_rule;
	uint32_t item;               /* with <is_rule>: its position in the file's `rules` */
	uint32_t weight, text_bytes; /* with <is_rule>: those of its node */
	/* The rule that a later load may take in place of the same text; NULL: there is none. */
	const struct lb_rule_config *rule;
};

struct lb_pieces {
	struct lb_piece *all; /* in the order of the text; free it with free(3) */
	size_t count;
	bool are_all; /* the file has no other key than `rules`, and that has only these */
};

/* <pieces> starts from zeros. An unusual text has none. Returns 0 or -ENOMEM. */
int lb_pieces_find(struct lb_pieces *pieces, const char *text, size_t size);

/*
 * Gives each of <pieces> the <rule> of an equal one in <before>, if <may_skip> agrees. Returns the
 * number of those that have got one.
 */
size_t lb_pieces_recognise(struct lb_pieces *pieces, const struct lb_pieces *before,
			   bool (*may_skip)(void *arg, const struct lb_rule_config *rule),
			   void *arg);

/*
 * Copies <text> to <out>, with `{}` in place of each piece that has a <rule>. All else keeps its
 * line and column. Returns the size of the copy, which is at most <size>.
 */
size_t lb_pieces_shorten(const struct lb_pieces *pieces, const char *text, size_t size, char *out);

/* Builds the tree of that copy if it has nothing but placeholders. NULL: out of memory. */
struct lb_yaml *lb_pieces_build(const struct lb_pieces *pieces);

/*
 * Compares <pieces> with <doc>, the tree of that copy. Placeholders get their rule in
 * `known`, and count with the size of what they stand for. False: the copy may mean something else
 * than the text, or the text may exceed a limit.
 */
bool lb_pieces_confirm(struct lb_pieces *pieces, struct lb_yaml *doc);

#endif
