/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/patterns.h"

#include <ctype.h>
#include <string.h>

#include "tools/lb-import/remarks.h"

#define REGEX_BYTES_MAX    1024
#define REGEX_PATTERNS_MAX 256

struct pattern {
	const char *text;
	size_t size;
	bool open_start, open_end;
};

static struct pattern pattern_parse(const char *word)
{
	struct pattern p = {.open_start = word[0] == '*' && word[1] == '*'};

	p.text = p.open_start ? word + 2 : word;
	p.size = strlen(p.text);
	p.open_end = p.size ? p.size > 2 && !strcmp(p.text + p.size - 2, "**") : p.open_start;
	if (p.size && p.open_end)
		p.size -= 2;
	return p;
}

static bool pattern_covers(struct pattern a, struct pattern b)
{
	if (b.size < a.size || (b.open_start && !a.open_start) || (b.open_end && !a.open_end))
		return false;
	if (a.open_start && a.open_end)
		return a.size ? memmem(b.text, b.size, a.text, a.size) != NULL
			      : b.size || b.open_start;
	if (a.open_start)
		return !memcmp(b.text + b.size - a.size, a.text, a.size);
	return (a.open_end || a.size == b.size) && !memcmp(b.text, a.text, a.size);
}

bool lb_pattern_covers(const char *pattern, const char *other)
{
	return pattern_covers(pattern_parse(pattern), pattern_parse(other));
}

bool lb_pattern_overlaps(const char *a, const char *b)
{
	struct pattern p = pattern_parse(a), q = pattern_parse(b);

	return (p.open_start && q.open_end) || (p.open_end && q.open_start) ||
	       pattern_covers(p, q) || pattern_covers(q, p);
}

/*
 * Whether the dot at <at>, which has no backslash and follows <text>, is meant as the one between
 * two labels. Anywhere else it is meant as any character.
 */
static bool patterns_dot_is_literal(const struct lb_buffer *text, bool open_start, const char *at)
{
	return isalnum((unsigned char)at[1]) &&
	       (text->size ? isalnum((unsigned char)text->text[text->size - 1]) : open_start);
}

/* A regular expression without choices: a fixed text, with anchors or ".*" around it or not. */
static bool patterns_of_simple(const struct lb_stmt *s, const char *regex,
			       struct lb_array *patterns)
{
	struct lb_buffer text = {.job = s->job};
	bool open_start = *regex != '^', open_end;
	const char *at = regex + !open_start;

	if (lb_word_after(at, ".*") || lb_word_after(at, ".+")) {
		/* "**" may be empty, which only matters before a whole name. */
		if (at[1] == '+' && isalnum((unsigned char)at[2]))
			return false;
		open_start = true;
		at += 2;
	}
	for (; *at && !lb_word_among(at, "$|.|.+|.+$|.*$") && strcmp(at, ".*"); at++) {
		if (*at == '.' && !patterns_dot_is_literal(&text, open_start, at))
			return false;
		if (*at == '.')
			lb_remark_note(s, "a dot without a backslash now matches only a dot");
		if (*at == '\\' && at[1] && strchr(".-/", at[1]))
			at++;
		if (!isalnum((unsigned char)*at) && !strchr("._-/:, ", *at))
			return false;
		lb_buffer_add(&text, at, 1);
	}
	open_end = strcmp(at, "$");
	if (!text.size)
		lb_job_push(s->job, patterns, open_start || open_end ? LB_PATTERN_ANY : "");
	else
		lb_job_push(s->job, patterns,
			    lb_job_print(s->job, "%s%s%s", open_start ? "**" : "", text.text,
					 open_end ? "**" : ""));
	return patterns->count <= REGEX_PATTERNS_MAX;
}

/* Adds the choices of a class like [1-3ab], which <at> is in. Returns its end, or NULL. */
static const char *patterns_of_class(struct lb_job *job, const char *at, struct lb_array *choices)
{
	for (; isalnum((unsigned char)*at) || (*at && strchr("._-", *at)); at++) {
		bool is_range = at[1] == '-' && isalnum((unsigned char)at[2]);

		for (char c = *at; c <= at[is_range ? 2 : 0]; c++)
			lb_job_push(job, choices, lb_job_print(job, c == '.' ? "\\%c" : "%c", c));
		at += is_range ? 2 : 0;
	}
	return *at == ']' ? at + 1 : NULL;
}

/* Adds the choices of the group that <at> is in, or of a whole expression. Returns their end. */
static const char *patterns_of_group(struct lb_job *job, const char *at, struct lb_array *choices)
{
	const char *begin = at;

	for (int depth = 0;; at++) {
		if (!*at || (!depth && strchr("|)", *at))) {
			lb_job_push(job, choices, lb_job_copy(job, begin, (size_t)(at - begin)));
			if (*at != '|')
				return at;
			begin = at + 1;
		} else {
			depth += (*at == '(') - (*at == ')');
		}
	}
}

/* Adds the choices of the group, class or \d at <at>. Returns what follows it, or NULL. */
static const char *patterns_choices(struct lb_job *job, const char *at, struct lb_array *choices)
{
	if (*at == '[')
		return patterns_of_class(job, at + 1, choices);
	if (*at == '\\')
		return patterns_of_class(job, "0-9]", choices) ? at + 2 : NULL;
	if (at[1] == '?' && at[2] == '<' && isalpha((unsigned char)at[3]) && strchr(at, '>'))
		at = strchr(at, '>');
	at = patterns_of_group(job, lb_word_after(at, "(?:") ?: at + 1, choices);
	return *at ? at + 1 : NULL;
}

/* Writes out the first group, such as (www|mail) or (.*\.)?, once for each of its choices. */
bool lb_patterns_of_regex(const struct lb_stmt *s, const char *regex, struct lb_array *patterns)
{
	const char *open = strpbrk(regex, "([") ?: strstr(regex, "\\d"), *behind = "";
	struct lb_array choices = {0};

	lb_job_spend(s->job, 64 + strlen(regex));
	if (strlen(regex) > REGEX_BYTES_MAX || *patterns_of_group(s->job, regex, &choices))
		return false;
	if (choices.count > 1) {
		open = regex;
	} else if (!open) {
		return patterns_of_simple(s, regex, patterns);
	} else {
		choices.count = 0;
		behind = patterns_choices(s->job, open, &choices);
		if (behind && *behind == '?') {
			lb_job_push(s->job, &choices, "");
			behind++;
		}
		if (!behind || (*behind && strchr("*+{?", *behind)))
			return false;
	}
	/* In (^|\.)example\.org$, the first choice is the anchor. */
	for (size_t i = 0; i < choices.count; i++)
		if (!lb_patterns_of_regex(s,
					  lb_job_print(s->job, "%.*s%s%s", (int)(open - regex),
						       regex, (char *)choices.at[i], behind),
					  patterns))
			return false;
	return true;
}

bool lb_pattern_fits_names(const struct lb_stmt *s, const char *pattern)
{
	const char *at = pattern;

	while (isalnum((unsigned char)*at) || (*at && strchr("._-*", *at)))
		at++;
	if (*at)
		lb_remark_routing(s, "%.80s is left out: a route matches only host names", pattern);
	return !*at;
}

const char *lb_pattern_lower(struct lb_job *job, const char *text)
{
	char *lower = lb_job_copy(job, text, strlen(text));

	for (char *c = lower; *c; c++)
		*c = (char)tolower((unsigned char)*c);
	return lower;
}

const char *lb_pattern_exact_case(const struct lb_stmt *s, const char *name)
{
	const char *lower = lb_pattern_lower(s->job, name);

	if (strcmp(lower, name))
		lb_remark_routing(s, "%.80s now matches in small letters too", name);
	return lower;
}
