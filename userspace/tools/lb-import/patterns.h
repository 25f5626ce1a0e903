/* SPDX-License-Identifier: MIT */
/*
 * Patterns as in the `names` of a route: a fixed text, which may have "**" for any text before it,
 * behind it, or both. "**" alone matches every text that is not empty.
 */
#ifndef LB_IMPORT_PATTERNS_H
#define LB_IMPORT_PATTERNS_H

#include "tools/lb-import/statement.h"

#define LB_PATTERN_ANY "**"

/* Whether <pattern> matches all that <other> does, which may be a plain text. */
bool lb_pattern_covers(const char *pattern, const char *other);
/* Whether some text matches both. */
bool lb_pattern_overlaps(const char *a, const char *b);
/* Adds what <regex> of <s> matches to <patterns>. False: patterns cannot say it. */
bool lb_patterns_of_regex(const struct lb_stmt *s, const char *regex, struct lb_array *patterns);
/* Whether a route can have <pattern> of <s> among its names. If not, that is reported. */
bool lb_pattern_fits_names(const struct lb_stmt *s, const char *pattern);

/* <text> in small letters. */
const char *lb_pattern_lower(struct lb_job *job, const char *text);
/* The same for a name whose letter case matters to the original. Routes ignore it. */
const char *lb_pattern_exact_case(const struct lb_stmt *s, const char *name);

#endif
