/* SPDX-License-Identifier: MIT */
/* Splits HAProxy's file into sections, lines and words, with its quotes, escapes and variables. */
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/haproxy/branches.h"
#include "tools/lb-import/haproxy/haproxy.h"

#define NAME_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_"

struct reader {
	struct lb_stmt *root, *section;
	struct lb_stmt *line;
	const char *at;
	struct lb_buffer word;
	struct lb_haproxy_branches branches;
};

static void haproxy_read_escape(struct reader *r, bool quoted)
{
	char c = r->at[1];

	if (c == 'x') {
		if (!isxdigit((unsigned char)r->at[2]) || !isxdigit((unsigned char)r->at[3]))
			lb_stmt_fail(r->line, "\\x needs two hexadecimal digits");
		c = (char)strtoul((char[]){r->at[2], r->at[3], '\0'}, NULL, 16);
		r->at += 2;
	} else if (c == 'r' || c == 'n' || c == 't') {
		c = c == 'r' ? '\r' : c == 'n' ? '\n' : '\t';
	} else if (!c || !strchr(quoted ? " #\\'\"$" : " #\\'\"", c)) {
		c = '\\';
		r->at--;
	}
	lb_word_add_byte(&r->word, c);
	r->at += 2;
}

/* Adds the present <value> of a variable. With <split>, each space in it begins a new word. */
static void haproxy_read_value(struct reader *r, const char *value, bool split)
{
	for (; *value; value++) {
		if (!split || !isspace((unsigned char)*value))
			lb_word_add_byte(&r->word, *value);
		else if (!isspace((unsigned char)value[1]))
			lb_job_push(r->word.job, &r->line->words, lb_buffer_take(&r->word));
	}
}

/* $NAME, ${NAME}, ${NAME[*]} or ${NAME-default}. The file's `setenv` and `presetenv` come first. */
static void haproxy_read_variable(struct reader *r)
{
	bool braces = r->at[1] == '{', split;
	const char *name, *fallback = NULL;
	const struct lb_stmt *set;
	size_t size;

	r->at += 1 + braces;
	size = strspn(r->at, NAME_CHARACTERS);
	if (!size)
		lb_stmt_fail(r->line, "a name must follow the $; write \\$ for a dollar sign");
	name = lb_job_copy(r->word.job, r->at, size);
	r->at += size;
	split = braces && lb_word_after(r->at, "[*]");
	r->at += split ? strlen("[*]") : 0;
	if (braces && *r->at == '-') {
		size = strcspn(++r->at, "}\r\n");
		fallback = lb_job_copy(r->word.job, r->at, size);
		r->at += size;
	}
	if (braces && *r->at != '}')
		lb_stmt_fail(r->line, "the variable %.60s lacks its }", name);
	r->at += braces;
	if (lb_stmt_is(r->line, ".if|.elif") ||
	    (split && lb_haproxy_branches_count(&r->branches))) {
		const char *value = lb_haproxy_getenv(r->root, r->line, name) ?: fallback;

		if (split && !value)
			lb_stmt_fail(r->line,
				     "%.60s needs a value here: run lb-import with this variable",
				     name);
		haproxy_read_value(r, value ?: "", split);
		return;
	}
	set = lb_stmt_named(lb_stmt_find(r->root, "global"), "setenv|presetenv", name);
	if (set && (lb_stmt_is(set, "setenv") ||
		    strpbrk(lb_stmt_word(set, 2), (char[]){LB_MARK, '}', '\0'})))
		lb_buffer_put(&r->word, lb_stmt_word(set, 2));
	else
		lb_word_add_variable(&r->word, name, set ? lb_stmt_word(set, 2) : fallback);
}

static void haproxy_read_word(struct reader *r)
{
	char quote = '\0';

	while (*r->at && !strchr("\r\n", *r->at) && (quote || !strchr(" \t#", *r->at))) {
		if (*r->at == quote || (!quote && strchr("'\"", *r->at)))
			quote ^= *r->at++; /* opens or closes */
		else if (*r->at == '\\' && quote != '\'')
			haproxy_read_escape(r, quote);
		else if (*r->at == '$' && quote == '"')
			haproxy_read_variable(r);
		else
			lb_buffer_add(&r->word, r->at++, 1);
	}
	if (quote)
		lb_stmt_fail(r->line, "a quote is not closed");
	lb_job_push(r->word.job, &r->line->words, lb_buffer_take(&r->word));
}

/* A proxy inherits from the `defaults` that it names, or else from the last one. */
static void haproxy_read_section(struct reader *r)
{
	struct lb_stmt *s = r->line;
	size_t from = lb_stmt_search(s, lb_stmt_is(s, "defaults") ? 1 : 2, "from");
	unsigned int depth = 0;

	if (lb_stmt_is(s, "global") && lb_stmt_find(r->root, "global")) {
		r->section = (struct lb_stmt *)lb_stmt_find(r->root, "global");
		return;
	}
	if (from) {
		s->inherits = lb_stmt_named(r->root, "defaults", lb_stmt_word(s, from + 1));
		if (!s->inherits)
			lb_stmt_fail(s, "there are no defaults named \"%.60s\"",
				     lb_stmt_word(s, from + 1));
		s->words.count = from;
	} else if (lb_stmt_is(s, "frontend|backend|listen")) {
		s->inherits = lb_stmt_find(r->root, "defaults");
	}
	for (const struct lb_stmt *above = s->inherits; above; above = above->inherits)
		if (++depth > LB_STMT_DEPTH_MAX)
			lb_stmt_fail(s, "defaults inherit more than %d deep", LB_STMT_DEPTH_MAX);
	s->is_block = true;
	lb_stmt_append(r->root, s);
	r->section = s;
}

/* Of most keywords the last one counts, but not of `maxconn` in `global`. */
static bool haproxy_read_is_ignored(const struct reader *r)
{
	const struct lb_stmt *first =
		lb_stmt_is(r->section, "global") && lb_stmt_is(r->line, "maxconn")
			? lb_stmt_find(r->section, "maxconn")
			: NULL;

	return first && !lb_stmt_is(first, "maxconn 0");
}

static void haproxy_read_dispatch(struct reader *r)
{
	if (!lb_haproxy_branches_pass(&r->branches, r->line))
		return;
	/* Each option that this tool reads is off by default. */
	if (lb_stmt_is(r->line, "default option"))
		r->line->words.at[0] = lb_job_print(r->word.job, "no");
	if (lb_stmt_is(r->line, LB_HAPROXY_SECTIONS))
		haproxy_read_section(r);
	else if (haproxy_read_is_ignored(r))
		lb_remark_note(r->line, "HAProxy keeps the first one, so this one is left out");
	else if (r->section)
		lb_stmt_append(r->section, r->line);
	else
		lb_stmt_fail(r->line,
			     "expected a section like `global` or `listen`, found \"%.40s\"",
			     lb_stmt_word(r->line, 0));
}

void lb_haproxy_read(struct lb_stmt *root, const struct lb_source *source)
{
	struct reader r = {.root = root,
			   .at = source->text_with_cr,
			   .word.job = root->job,
			   .branches.root = root};

	for (uint32_t number = 1; *r.at; number++, r.at += !!*r.at) {
		/* A CR before the first word is a blank. A later one hides the rest of the line. */
		r.at += strspn(r.at, " \t\r");
		if (*r.at && !strchr("#\r\n", *r.at)) {
			r.line = lb_stmt_new(root->job, source->path, number);
			for (; *r.at && !strchr("#\r\n", *r.at); r.at += strspn(r.at, " \t"))
				haproxy_read_word(&r);
			haproxy_read_dispatch(&r);
		}
		r.at = strchrnul(r.at, '\n');
	}
	lb_haproxy_branches_end(&r.branches);
}
