/* SPDX-License-Identifier: MIT */
/* See search.h. */
#include "backend/check/search.h"

#include <errno.h>
#include <stdlib.h>

#include "base/pattern.h"

enum { FOUND_CONTAINS = 1, FOUND_PATTERN = 2 };

static enum lb_verdict search_starve(struct lb_answer *a)
{
	a->starved = true;
	return lb_answer_bad(a, "%s", strerror(ENOMEM));
}

enum lb_verdict lb_search_keep(struct lb_answer *a, const char *bytes, size_t n)
{
	if (n > LB_SEARCH_MAX - a->kept.size)
		n = LB_SEARCH_MAX - a->kept.size;
	if (!n)
		return LB_VERDICT_MORE;
	if (a->kept.size + n > a->kept_room) {
		size_t room = a->kept_room ? a->kept_room : 512;
		char *data;

		while (room < a->kept.size + n)
			room *= 2;
		data = realloc(a->kept.data, room);
		if (!data)
			return search_starve(a);
		a->kept.data = data;
		a->kept_room = room;
	}
	memcpy(a->kept.data + a->kept.size, bytes, n);
	a->kept.size += n;
	return LB_VERDICT_MORE;
}

/* Whether <text> is in the answer, and ends at <from> or behind it. */
static bool search_has(const struct lb_answer *a, const struct lb_text *text, size_t from)
{
	from = from > text->size ? from - text->size : 0;
	return text->data && a->kept.size &&
	       memmem(a->kept.data + from, a->kept.size - from, text->data, text->size);
}

enum lb_verdict lb_search_texts(struct lb_answer *a, const struct lb_check_search *search,
				size_t from, uint8_t *found)
{
	if (search_has(a, &search->lacks, from))
		return lb_answer_strange(a, "the answer has the text of `expect_lacks`");
	if (search_has(a, &search->contains, from))
		*found |= FOUND_CONTAINS;
	return LB_VERDICT_MORE;
}

enum lb_verdict lb_search_pattern(struct lb_answer *a, const struct lb_check_search *search,
				  uint32_t *from, uint8_t *found)
{
	int r;

	if (!search->compiled || *found & FOUND_PATTERN)
		return LB_VERDICT_MORE;
	r = lb_pattern_find(search->compiled, a->kept.data, a->kept.size, from, &a->work);
	if (r == -ENOMEM)
		return search_starve(a);
	if (r == -E2BIG)
		return lb_answer_bad(a, "`expect_pattern` takes too much work on this answer");
	/* Bytes that are no UTF-8 do not match. The last character may still be completed. */
	if (r > 0)
		*found |= FOUND_PATTERN;
	/* No further bytes can help, so a backend that keeps the connection open fails now. */
	if (!r && from && *from && lb_pattern_is_anchored(search->compiled))
		return lb_answer_strange(a, "`expect_pattern` is not found in the answer");
	return LB_VERDICT_MORE;
}

const char *lb_search_missing(const struct lb_check_search *search, uint8_t found)
{
	if (search->contains.data && !(found & FOUND_CONTAINS))
		return "expect_contains";
	return search->pattern.data && !(found & FOUND_PATTERN) ? "expect_pattern" : NULL;
}
