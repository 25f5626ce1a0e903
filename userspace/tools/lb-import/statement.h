/* SPDX-License-Identifier: MIT */
/* The original as a tree of statements, whichever program it was written for. */
#ifndef LB_IMPORT_STATEMENT_H
#define LB_IMPORT_STATEMENT_H

#include "tools/lb-import/job.h"
#include "tools/lb-import/word.h"

#define LB_STMT_DEPTH_MAX 32

struct lb_stmt {
	struct lb_job *job;
	const char *file;
	uint32_t line;
	size_t order; /* among all statements, also across includes */
	struct lb_array words;
	bool is_block;
	unsigned int depth;
	bool is_used;
	struct lb_stmt *parent, *first, *last, *next;
	const struct lb_stmt *inherits; /* the block that has the defaults of this block */
};

/* Makes a statement without words, which is in no block yet. */
struct lb_stmt *lb_stmt_new(struct lb_job *job, const char *file, uint32_t line);
void lb_stmt_append(struct lb_stmt *block, struct lb_stmt *s);
/* An empty block that has the words, the place and the defaults of <block>. */
struct lb_stmt *lb_stmt_twin(const struct lb_stmt *block);
/* Appends a copy of the line <s> to <block>, with the words of <more> at its end. */
struct lb_stmt *lb_stmt_copy(struct lb_stmt *block, const struct lb_stmt *s, const char *more);
_Noreturn void lb_stmt_fail(const struct lb_stmt *s, const char *fmt, ...) LB_PRINTF(2, 3);

/* The word number <i>, from 0. It is "" beyond the last one, and when <s> is NULL. */
const char *lb_stmt_word(const struct lb_stmt *s, size_t i);
/* The words from number <i> on, with a space between them. */
const char *lb_stmt_rest(const struct lb_stmt *s, size_t i);
/* The number of the first word from <i> on that is in <list> (see lb_word_among()); 0: none. */
size_t lb_stmt_search(const struct lb_stmt *s, size_t i, const char *list);
/* Whether <s> begins like an entry of a list such as "daemon|timeout http-*". */
bool lb_stmt_is(const struct lb_stmt *s, const char *list);
/* The last statement in <block> that lb_stmt_is() finds in <list>, or NULL. <block> may be NULL. */
const struct lb_stmt *lb_stmt_find(const struct lb_stmt *block, const char *list);
/* Like lb_stmt_find(), but also in the blocks that <block> inherits from. */
const struct lb_stmt *lb_stmt_setting(const struct lb_stmt *block, const char *list);
/* The block that has that statement. Lists of statements are inherited as a whole. */
const struct lb_stmt *lb_stmt_holder(const struct lb_stmt *block, const char *list);
/* The last statement in <block> that begins with <keyword> and <name>, or NULL. */
const struct lb_stmt *lb_stmt_named(const struct lb_stmt *block, const char *keyword,
				    const char *name);
/* Notes that a rule has got the limit in <s>. Returns whether another one has it already. */
bool lb_stmt_use(const struct lb_stmt *s);
const struct lb_stmt *lb_stmt_next(const struct lb_stmt *s);

#define lb_stmt_each(s, block) \
	for (const struct lb_stmt *s = (block) ? (block)->first : NULL; s; s = lb_stmt_next(s))

/* <word> of <s> as a number. Anything else ends the job. */
uint64_t lb_stmt_number(const struct lb_stmt *s, const char *word);
/* The entry of a list like "on|off" that <compare> finds equal to <word>. None ends the job. */
char *lb_stmt_choice(const struct lb_stmt *s, const char *word, const char *list,
		     int (*compare)(const char *, const char *));
/* <word> of <s> with the present values of its variables, for places that cannot keep them. */
const char *lb_stmt_fixed(const struct lb_stmt *s, const char *word);
/* The same to find out what kind of text <word> is. A variable without a value is empty. */
const char *lb_stmt_guess(const struct lb_stmt *s, const char *word);

#endif
