/* SPDX-License-Identifier: MIT */
/*
 * The words of the original, as C strings. The byte LB_MARK stands before what such a string cannot
 * hold: '0' is a NUL, '1' is the byte 1 itself, and "{NAME}" or "{NAME:-default}" is an environment
 * variable.
 */
#ifndef LB_IMPORT_WORD_H
#define LB_IMPORT_WORD_H

#include "tools/lb-import/job.h"

#define LB_MARK '\1'

void lb_word_add_byte(struct lb_buffer *b, char byte);
/* <fallback> may be NULL. Neither text has a '}'. */
void lb_word_add_variable(struct lb_buffer *b, const char *name, const char *fallback);
bool lb_word_has_variable(const char *word);

/* Whether <word> is in a list like "daemon|tune.*", where a star at an end stands for any text. */
bool lb_word_among(const char *word, const char *list);
/* What follows <prefix> in <word>; NULL: it begins otherwise. */
const char *lb_word_after(const char *word, const char *prefix);
/* The parts of <word> between any of <separators>, without empty ones. */
struct lb_array lb_word_split(struct lb_job *job, const char *word, const char *separators);
/* Reads up to 12 decimal digits and moves *at behind them. False: there are none, or more. */
bool lb_word_digits(const char **at, uint64_t *ret);

/* The length of the printable character at <text>, in ASCII or UTF-8; 0: it is none. */
size_t lb_word_printable(const char *text);
/* Adds <word> for people to read: one line, with variables as ${NAME} and other bytes as '?'. */
void lb_word_show(struct lb_buffer *b, const char *word);

#endif
