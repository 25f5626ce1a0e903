/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/statement.h"

#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/remarks.h"

struct lb_stmt *lb_stmt_new(struct lb_job *job, const char *file, uint32_t line)
{
	struct lb_stmt *s = lb_job_new(job, struct lb_stmt);

	*s = (struct lb_stmt){.job = job, .file = file, .line = line, .order = job->statements++};
	return s;
}

void lb_stmt_append(struct lb_stmt *block, struct lb_stmt *s)
{
	s->parent = block;
	s->depth = block->depth + 1;
	if (s->depth > LB_STMT_DEPTH_MAX)
		lb_stmt_fail(s, "blocks are nested more than %d deep", LB_STMT_DEPTH_MAX);
	*(block->last ? &block->last->next : &block->first) = s;
	block->last = s;
}

struct lb_stmt *lb_stmt_twin(const struct lb_stmt *block)
{
	struct lb_stmt *twin = lb_job_new(block->job, struct lb_stmt);

	*twin = *block;
	twin->first = twin->last = twin->next = NULL;
	return twin;
}

struct lb_stmt *lb_stmt_copy(struct lb_stmt *block, const struct lb_stmt *s, const char *more)
{
	struct lb_array words = lb_word_split(s->job, more, " ");
	struct lb_stmt *copy = lb_stmt_twin(s);

	copy->words = (struct lb_array){0};
	for (size_t i = 0; i < s->words.count + words.count; i++)
		lb_job_push(s->job, &copy->words,
			    i < s->words.count ? s->words.at[i] : words.at[i - s->words.count]);
	lb_stmt_append(block, copy);
	return copy;
}

void lb_stmt_fail(const struct lb_stmt *s, const char *fmt, ...)
{
	const char *text;
	va_list args;

	va_start(args, fmt);
	text = lb_job_vprint(s->job, fmt, args);
	va_end(args);
	lb_job_fail(s->job, "%s:%u: %s", s->file, s->line, text);
}

const char *lb_stmt_word(const struct lb_stmt *s, size_t i)
{
	return s && i < s->words.count ? s->words.at[i] : "";
}

const char *lb_stmt_rest(const struct lb_stmt *s, size_t i)
{
	struct lb_buffer b = {.job = s->job};

	for (size_t j = i; j < s->words.count; j++) {
		lb_buffer_put(&b, j > i ? " " : "");
		lb_buffer_put(&b, s->words.at[j]);
	}
	return b.text ?: "";
}

size_t lb_stmt_search(const struct lb_stmt *s, size_t i, const char *list)
{
	for (; s && i < s->words.count; i++) {
		lb_job_spend(s->job, 8);
		if (lb_word_among(s->words.at[i], list))
			return i;
	}
	return 0;
}

/* Whether <s> begins with the words of the first entry of <list>. */
static bool stmt_begins_like(const struct lb_stmt *s, const char *list)
{
	for (size_t i = 0;; i++, list++) {
		const char *word = lb_stmt_word(s, i);

		for (; *word && *word == *list && !strchr(" |*", *list); word++)
			list++;
		if (*list == '*')
			return true;
		if (*word || !strchr(" |", *list))
			return false;
		if (*list != ' ')
			return true;
	}
}

bool lb_stmt_is(const struct lb_stmt *s, const char *list)
{
	for (; s && list; list = strchr(list, '|')) {
		list += *list == '|';
		lb_job_spend(s->job, 2);
		if (stmt_begins_like(s, list))
			return true;
	}
	return false;
}

bool lb_stmt_use(const struct lb_stmt *s)
{
	bool before = s->is_used;

	((struct lb_stmt *)s)->is_used = true;
	return before;
}

const struct lb_stmt *lb_stmt_next(const struct lb_stmt *s)
{
	lb_job_spend(s->job, 1);
	return s->next;
}

const struct lb_stmt *lb_stmt_find(const struct lb_stmt *block, const char *list)
{
	const struct lb_stmt *found = NULL;

	lb_stmt_each (s, block)
		if (lb_stmt_is(s, list))
			found = s;
	return found;
}

const struct lb_stmt *lb_stmt_setting(const struct lb_stmt *block, const char *list)
{
	const struct lb_stmt *found = NULL;

	for (; block && !found; block = block->inherits)
		found = lb_stmt_find(block, list);
	return found;
}

const struct lb_stmt *lb_stmt_holder(const struct lb_stmt *block, const char *list)
{
	const struct lb_stmt *s = lb_stmt_setting(block, list);

	return s ? s->parent : NULL;
}

const struct lb_stmt *lb_stmt_named(const struct lb_stmt *block, const char *keyword,
				    const char *name)
{
	const struct lb_stmt *found = NULL;

	lb_stmt_each (s, block)
		if (!strcmp(lb_stmt_word(s, 1), name) && lb_stmt_is(s, keyword))
			found = s;
	return found;
}

uint64_t lb_stmt_number(const struct lb_stmt *s, const char *word)
{
	const char *text = lb_stmt_fixed(s, word), *at = text;
	uint64_t number;

	if (!lb_word_digits(&at, &number) || *at)
		lb_stmt_fail(s, "%s: expected a number, found \"%.40s\"", lb_stmt_word(s, 0), text);
	return number;
}

char *lb_stmt_choice(const struct lb_stmt *s, const char *word, const char *list,
		     int (*compare)(const char *, const char *))
{
	struct lb_array choices = lb_word_split(s->job, list, "|");
	const char *text = lb_stmt_fixed(s, word);

	for (size_t i = 0; i < choices.count; i++)
		if (!compare(text, choices.at[i]))
			return choices.at[i];
	lb_stmt_fail(s, "%s: expected %s, found \"%.40s\"", lb_stmt_word(s, 0), list, text);
}

/* Replaces the variables of <word>. If it <is_output>, each needs a value, and gets a remark. */
static const char *stmt_fill_in(const struct lb_stmt *s, const char *word, bool is_output)
{
	struct lb_buffer b = {.job = s->job};

	if (!lb_word_has_variable(word))
		return word;
	while (*word) {
		const char *end = word[0] == LB_MARK && word[1] == '{' ? strchr(word, '}') : NULL;
		const char *value;
		char *name, *fallback;

		if (!end) {
			lb_buffer_add(&b, word++, 1);
			continue;
		}
		name = lb_job_copy(s->job, word + 2, (size_t)(end - word - 2));
		fallback = strstr(name, ":-");
		if (fallback)
			*fallback = '\0';
		value = s->job->isolated ? NULL : getenv(name);
		if (is_output && !value && !fallback)
			lb_stmt_fail(s, "%s needs a value here: run lb-import with this variable",
				     name);
		if (is_output)
			lb_remark_note(s, "the output has the %s of %s, not the variable",
				       value ? "present value" : "default", name);
		for (value = value ?: fallback ? fallback + 2 : ""; *value; value++)
			lb_word_add_byte(&b, *value);
		word = end + 1;
	}
	return lb_buffer_take(&b);
}

const char *lb_stmt_fixed(const struct lb_stmt *s, const char *word)
{
	return stmt_fill_in(s, word, true);
}

const char *lb_stmt_guess(const struct lb_stmt *s, const char *word)
{
	return stmt_fill_in(s, word, false);
}
