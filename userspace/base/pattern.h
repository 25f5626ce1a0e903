/* SPDX-License-Identifier: MIT */
/*
 * Regular expressions (PCRE2) over bytes from the network, with bounds on time and memory. Lines
 * end with CR, LF or both. Any thread may use a pattern, also several at once.
 */
#ifndef LB_BASE_PATTERN_H
#define LB_BASE_PATTERN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LB_PATTERN_PROBLEM_BYTES 192
/* Most work of the searches that share a counter: items tried, and bytes moved over. */
#define LB_PATTERN_WORK_MAX 10000000u

struct lb_pattern;

/* Compiles <text>. Returns 0, or -EINVAL and why not in <problem>. */
int lb_pattern_new(struct lb_pattern **ret, const char *text, size_t size,
		   char problem[LB_PATTERN_PROBLEM_BYTES]);
/* *p may be NULL, and becomes NULL. */
void lb_pattern_free(struct lb_pattern **p);
/*
 * Searches <bytes>, and adds the work to *work. Returns 1 for a match, 0 for none; -E2BIG: a bound
 * is reached; -EILSEQ: the pattern asks for UTF-8 and <bytes> are none; -ENOMEM.
 *
 * <from> is NULL, or serves a text that grows: no match can begin before *from, however the text
 * goes on. It is 0 at first, and each search without a match advances it.
 */
int lb_pattern_find(const struct lb_pattern *p, const char *bytes, size_t size, uint32_t *from,
		    uint32_t *work);
/* Whether a match can begin only at the first byte of a text. */
bool lb_pattern_is_anchored(const struct lb_pattern *p);

#endif
