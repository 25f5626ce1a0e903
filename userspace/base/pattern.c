/* SPDX-License-Identifier: MIT */
/*
 * See pattern.h. PCRE2's match limit begins anew at each start position, and does not count the
 * bytes that a repetition runs over. So a callout before each item counts the work instead.
 */
#include "base/pattern.h"

#include <errno.h>
#include <stdio.h>
#include <sys/param.h>

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

/* Most memory for backtracking in one search. */
#define HEAP_KIB 16384u

struct meter {
	uint64_t work;
	size_t position;
	size_t open; /* where the first attempt began that has reached the end of the text */
};

int lb_pattern_new(struct lb_pattern **ret, const char *text, size_t size,
		   char problem[LB_PATTERN_PROBLEM_BYTES])
{
	pcre2_compile_context *context = pcre2_compile_context_create(NULL);
	int error = PCRE2_ERROR_NOMEMORY;
	PCRE2_UCHAR message[128];
	pcre2_code *code = NULL;
	PCRE2_SIZE offset = 0;

	if (context && !pcre2_set_newline(context, PCRE2_NEWLINE_ANYCRLF))
		code = pcre2_compile((PCRE2_SPTR)text, size, PCRE2_AUTO_CALLOUT, &error, &offset,
				     context);
	pcre2_compile_context_free(context);
	if (code) {
		*ret = (struct lb_pattern *)code;
		return 0;
	}
	(void)pcre2_get_error_message(error, message, sizeof(message));
	snprintf(problem, LB_PATTERN_PROBLEM_BYTES, "not a pattern: %s, after %zu bytes",
		 (const char *)message, offset);
	return -EINVAL;
}

void lb_pattern_free(struct lb_pattern **p)
{
	pcre2_code_free((pcre2_code *)*p);
	*p = NULL;
}

static int pattern_on_item(pcre2_callout_block *block, void *arg)
{
	struct meter *m = arg;
	size_t now = block->current_position;

	m->work += 1 + (now > m->position ? now - m->position : m->position - now);
	m->position = now;
	/* PCRE2 reports no partial match when a ^ fails because nothing follows the last line. */
	if (now == block->subject_length)
		m->open = MIN(m->open, block->start_match);
	return m->work > LB_PATTERN_WORK_MAX ? PCRE2_ERROR_MATCHLIMIT : 0;
}

static int pattern_search(const struct lb_pattern *p, const char *bytes, size_t size,
			  uint32_t *from, uint32_t *work)
{
	pcre2_match_context *context = pcre2_match_context_create(NULL);
	pcre2_match_data *match = pcre2_match_data_create(1, NULL);
	size_t start = from ? *from : 0;
	struct meter meter = {.work = *work, .position = start, .open = size};
	int r = PCRE2_ERROR_NOMEMORY;

	if (context && match) {
		(void)pcre2_set_callout(context, pattern_on_item, &meter);
		(void)pcre2_set_match_limit(context, LB_PATTERN_WORK_MAX);
		(void)pcre2_set_heap_limit(context, HEAP_KIB);
		r = pcre2_match((const pcre2_code *)p, (PCRE2_SPTR)(size ? bytes : ""), size, start,
				from ? PCRE2_PARTIAL_SOFT : 0, match, context);
	}
	if (r == PCRE2_ERROR_PARTIAL) {
		meter.open = MIN(meter.open, pcre2_get_startchar(match));
		r = PCRE2_ERROR_NOMATCH;
	}
	if (from && r == PCRE2_ERROR_NOMATCH)
		*from = (uint32_t)meter.open;
	pcre2_match_data_free(match);
	pcre2_match_context_free(context);
	*work = (uint32_t)meter.work;
	if (r >= PCRE2_ERROR_NOMATCH)
		return r >= 0;
	if (r <= PCRE2_ERROR_UTF8_ERR1 && r >= PCRE2_ERROR_UTF8_ERR21)
		return -EILSEQ;
	return r == PCRE2_ERROR_NOMEMORY ? -ENOMEM : -E2BIG;
}

int lb_pattern_find(const struct lb_pattern *p, const char *bytes, size_t size, uint32_t *from,
		    uint32_t *work)
{
	int r = pattern_search(p, bytes, size, from, work);

	/* \G and verbs like (*COMMIT) depend on where a search begins, so search the whole text. */
	return r > 0 && from && *from ? pattern_search(p, bytes, size, NULL, work) : r;
}

bool lb_pattern_is_anchored(const struct lb_pattern *p)
{
	uint32_t options = 0;

	(void)pcre2_pattern_info((const pcre2_code *)p, PCRE2_INFO_ALLOPTIONS, &options);
	return options & PCRE2_ANCHORED;
}
