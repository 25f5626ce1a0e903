/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/braces.h"

#include <string.h>

#include "tools/lb-import/remarks.h"

struct reader {
	const struct lb_source *source;
	bool nginx;
	const char *at;
	uint32_t line;
	struct lb_stmt *block; /* the innermost open one */
	struct lb_stmt *s;     /* the statement that has begun, or NULL */
	struct lb_buffer word;
};

static void braces_read_file(struct lb_stmt *block, const struct lb_source *source, bool nginx);

static _Noreturn void braces_fail(const struct reader *r, const char *problem)
{
	lb_job_fail(r->word.job, "%s:%u: %s", r->source->path, r->line, problem);
}

static char braces_take(struct reader *r)
{
	r->line += *r->at == '\n';
	return *r->at++;
}

static bool braces_ends_word(const struct reader *r)
{
	if (r->nginx && *r->at == '{')
		return !r->word.size || r->word.text[r->word.size - 1] != '$'; /* ${name} */
	return strchr(r->nginx ? " \t\n;" : " \t\n#!{}", *r->at);
}

static void braces_read_word(struct reader *r)
{
	char quote = strchr("\"'", *r->at) ? *r->at++ : '\0';

	if (!r->s)
		r->s = lb_stmt_new(r->word.job, r->source->path, r->line);
	while (*r->at && (quote ? *r->at != quote : !braces_ends_word(r))) {
		char c = braces_take(r);

		if (c == '\\' && *r->at && !strchr("\"'\\trn", *r->at) && r->nginx) {
			lb_buffer_add(&r->word, &c, 1);
			c = braces_take(r);
		} else if (c == '\\' && *r->at && r->nginx) {
			c = braces_take(r);
			c = c == 't' ? '\t' : c == 'r' ? '\r' : c == 'n' ? '\n' : c;
		}
		lb_buffer_add(&r->word, &c, 1);
	}
	if (quote && !*r->at)
		lb_stmt_fail(r->s, "a quote is not closed");
	r->at += !!quote;
	lb_job_push(r->word.job, &r->s->words, lb_buffer_take(&r->word));
}

/* Of nginx's other modules only the servers count, so their other files need not exist. */
static bool braces_is_foreign(const struct lb_stmt *block, const struct lb_stmt *s)
{
	if (lb_stmt_is(block, "http|mail"))
		return strstr(lb_stmt_word(s, 1), "mime.types");
	for (; block; block = block->parent)
		if (lb_stmt_is(block, "http|mail|events|rtmp"))
			return true;
	return false;
}

/* Whether <s> includes <path>, which is missing, for nothing but nginx's `load_module`. */
static bool braces_lacks_modules(const struct reader *r, const struct lb_stmt *s, const char *path)
{
	if (!r->nginx || r->block->parent || !strstr(lb_stmt_word(s, 1), "modules"))
		return false;
	return strpbrk(path, "*?[") ? !lb_source_glob(s, path).count
				    : lb_source_is_missing(s->job, path);
}

/* nginx looks beside its main file, keepalived beside the including one. */
static void braces_include(struct reader *r, const struct lb_stmt *s)
{
	const char *path = lb_source_beside(s->job, r->nginx ? s->job->main_file : r->source->path,
					    lb_stmt_word(s, 1));
	struct lb_array sources = {0};

	if (braces_lacks_modules(r, s, path))
		lb_remark_skip(s, NULL);
	else
		sources = lb_source_include(s, r->source, path);
	/* This is how nginx includes a list. A pattern often matches files that are out of use. */
	if (sources.count && !strpbrk(path, "*?[") && lb_stmt_is(r->block, "stream|server|geo|map"))
		lb_source_report_empty(s, sources.at[0]);
	for (size_t i = 0; i < sources.count; i++)
		braces_read_file(r->block, sources.at[i], r->nginx);
}

static void braces_end_statement(struct reader *r)
{
	struct lb_stmt *s = r->s;

	if (!s)
		return;
	r->s = NULL;
	if (lb_stmt_is(s, r->nginx ? "include" : "include*") && !braces_is_foreign(r->block, s))
		braces_include(r, s);
	else
		lb_stmt_append(r->block, s);
}

/* Skips code in another language, up to its closing brace. */
static void braces_skip_code(struct reader *r)
{
	for (size_t depth = 1; depth;) {
		char c;

		if (!*r->at)
			braces_fail(r, "a } is missing");
		c = braces_take(r);
		depth = c == '{' ? depth + 1 : c == '}' ? depth - 1 : depth;
	}
}

static void braces_open(struct reader *r)
{
	/* keepalived allows the brace on a line of its own. */
	struct lb_stmt *s = r->s ?: r->nginx ? NULL : r->block->last;

	if (!s || s->is_block)
		braces_fail(r, "this { has no keyword");
	if (r->s)
		lb_stmt_append(r->block, s);
	r->s = NULL;
	s->is_block = true;
	s->inherits = r->nginx ? r->block : NULL;
	if (r->nginx && strstr(lb_stmt_word(s, 0), "_by_lua_block"))
		braces_skip_code(r);
	else
		r->block = s;
}

static void braces_close(struct reader *r, const struct lb_stmt *outermost)
{
	if (r->s && r->nginx)
		lb_stmt_fail(r->s, "a ; is missing");
	braces_end_statement(r);
	if (r->block == outermost)
		braces_fail(r, "this } closes no block");
	r->block = r->block->parent;
}

static void braces_read_file(struct lb_stmt *block, const struct lb_source *source, bool nginx)
{
	struct reader r = {source,    nginx,          source->text,
			   .line = 1, .block = block, .word.job = block->job};

	while (*r.at) {
		char c = *r.at;

		if (c == '#' || (c == '!' && !nginx)) {
			r.at = strchrnul(r.at, '\n');
			continue;
		}
		if (!strchr(nginx ? " \t\n;{}" : " \t\n{}", c)) {
			braces_read_word(&r);
			continue;
		}
		braces_take(&r);
		if (c == (nginx ? ';' : '\n'))
			braces_end_statement(&r);
		else if (c == '{')
			braces_open(&r);
		else if (c == '}')
			braces_close(&r, block);
	}
	if (r.s && nginx)
		lb_stmt_fail(r.s, "a ; is missing");
	braces_end_statement(&r);
	if (r.block != block)
		lb_stmt_fail(r.block, "the { of this block is not closed");
}

void lb_braces_read(struct lb_stmt *root, const struct lb_source *source,
		    enum lb_braces_dialect dialect)
{
	braces_read_file(root, source, dialect == LB_BRACES_NGINX);
}
