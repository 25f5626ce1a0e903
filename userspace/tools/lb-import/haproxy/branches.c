/* SPDX-License-Identifier: MIT */
/*
 * See branches.h. Conditions on variables are decided by the tool's environment. Those on HAProxy's
 * version, build and mode are guessed for a recent, complete build. A guess is a difference as soon
 * as it decides about a line that clients can notice.
 */
#include "tools/lb-import/haproxy/branches.h"

#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/haproxy/haproxy.h"

#define GUESSED_TRUE  "version_atleast|feature|enabled|openssl_version_atleast"
#define GUESSED_FALSE "version_before|openssl_version_before|ssllib_name_startswith|awslc_api_*"

struct condition {
	const struct lb_stmt *root, *s;
	const char *at;
	unsigned int depth;
	bool is_guessed;
};

static bool branches_any(struct condition *c, bool matters);

const char *lb_haproxy_getenv(const struct lb_stmt *root, const struct lb_stmt *s, const char *name)
{
	const struct lb_stmt *set =
		lb_stmt_named(lb_stmt_find(root, "global"), "setenv|presetenv", name);
	const char *value = s->job->isolated ? NULL : getenv(name);

	if (set && (!value || lb_stmt_is(set, "setenv")))
		return lb_stmt_fixed(set, lb_stmt_word(set, 2));
	lb_remark_note(s, "the output is for an environment in which %.60s is %s", name,
		       value ? "as it is now" : "not set");
	return value;
}

static bool branches_take(struct condition *c, const char *text)
{
	const char *rest = lb_word_after(c->at + strspn(c->at, " "), text);

	c->at = rest ?: c->at;
	return rest;
}

static _Noreturn void branches_fail(const struct condition *c)
{
	lb_stmt_fail(c->s, "%s: this condition cannot be read", lb_stmt_word(c->s, 0));
}

/* Reads up to one of <ends>, without the quotes of HAProxy's arguments. */
static const char *branches_argument(struct condition *c, const char *ends)
{
	struct lb_buffer b = {.job = c->s->job};

	for (char quote = '\0'; *c->at && (quote || !strchr(ends, *c->at)); c->at++)
		if (*c->at == quote || (!quote && strchr("'\"", *c->at)))
			quote ^= *c->at;
		else
			lb_buffer_add(&b, c->at, 1);
	return lb_buffer_take(&b);
}

/* <matters>: the terms before it have not decided the condition. */
static bool branches_predicate(struct condition *c, const char *name, bool matters)
{
	const char *a = branches_argument(c, ",)");
	const char *b = branches_take(c, ",") ? branches_argument(c, ")") : "";

	if (!branches_take(c, ")"))
		branches_fail(c);
	if (lb_word_among(name, "streq|strneq"))
		return !strcmp(a, b) == !strcmp(name, "streq");
	if (!strcmp(name, "strstr"))
		return strstr(a, b);
	if (!strcmp(name, "defined") && !lb_word_after(a, "HAPROXY_"))
		return matters && lb_haproxy_getenv(c->root, c->s, a);
	if (!lb_word_among(name, GUESSED_TRUE "|" GUESSED_FALSE "|defined"))
		branches_fail(c);
	if (!strcmp(name, "defined") && !c->s->job->isolated && getenv(a))
		return true;
	/* Version 2.4 was the first one with `.if`. */
	if (!lb_word_after(name, "version_") || strverscmp(a, "2.4") > 0)
		c->is_guessed |= matters;
	return lb_word_among(name, GUESSED_TRUE);
}

static bool branches_term(struct condition *c, bool matters)
{
	bool negated = false, holds;
	const char *word;

	while (branches_take(c, "!"))
		negated = !negated;
	if (branches_take(c, "(")) {
		if (++c->depth > LB_STMT_DEPTH_MAX)
			branches_fail(c);
		holds = branches_any(c, matters);
		if (!branches_take(c, ")"))
			branches_fail(c);
		c->depth--;
		return holds != negated;
	}
	c->at += strspn(c->at, " ");
	word = branches_argument(c, " ()&|");
	if (branches_take(c, "("))
		return branches_predicate(c, word, matters) != negated;
	if (word[strspn(word, "0123456789")])
		branches_fail(c);
	return (word[strspn(word, "0")] != '\0') != negated;
}

static bool branches_all(struct condition *c, bool matters)
{
	bool holds = branches_term(c, matters);

	while (branches_take(c, "&&"))
		holds &= branches_term(c, matters && holds);
	return holds;
}

static bool branches_any(struct condition *c, bool matters)
{
	bool holds = branches_all(c, matters);

	while (branches_take(c, "||"))
		holds |= branches_all(c, matters && !holds);
	return holds;
}

/* Begins the branch of <line> in the innermost block. */
static void branches_begin(struct lb_haproxy_branches *b, const struct lb_stmt *line)
{
	struct lb_haproxy_block *block = &b->open[b->depth - 1];
	struct condition c = {b->root, line, lb_stmt_rest(line, 1)};

	block->counts = !block->is_over && (lb_stmt_is(line, ".else") || branches_any(&c, true));
	if (!block->is_over && c.at[strspn(c.at, " ")])
		branches_fail(&c);
	block->is_over |= block->counts;
	if (c.is_guessed && !block->guess)
		block->guess = line;
}

static void branches_follow(struct lb_haproxy_branches *b, const struct lb_stmt *line)
{
	if (lb_stmt_is(line, ".if")) {
		bool counts = lb_haproxy_branches_count(b);

		if (b->depth == LB_HAPROXY_BRANCHES_MAX)
			lb_stmt_fail(line, ".if is nested more than %d deep",
				     LB_HAPROXY_BRANCHES_MAX);
		b->open[b->depth++] = (struct lb_haproxy_block){line, .is_over = !counts};
	} else if (!b->depth) {
		lb_stmt_fail(line, "%s without .if", lb_stmt_word(line, 0));
	}
	if (lb_stmt_is(line, ".endif"))
		b->depth--;
	else
		branches_begin(b, line);
}

bool lb_haproxy_branches_count(const struct lb_haproxy_branches *b)
{
	return !b->depth || b->open[b->depth - 1].counts;
}

bool lb_haproxy_branches_pass(struct lb_haproxy_branches *b, const struct lb_stmt *line)
{
	if (lb_stmt_is(line, ".if|.elif|.else|.endif")) {
		branches_follow(b, line);
		return false;
	}
	if (lb_stmt_is(line, ".alert") && lb_haproxy_branches_count(b))
		lb_stmt_fail(line, "HAProxy stops at this .alert");
	if (lb_stmt_is(line, ".*"))
		return false;
	for (size_t i = 0; i < b->depth; i++)
		if (b->open[i].guess && !lb_haproxy_is_harmless(line))
			lb_remark_differs(
				b->open[i].guess,
				"this depends on the HAProxy that runs the file; the output "
				"is for a recent one with all features");
	return lb_haproxy_branches_count(b);
}

void lb_haproxy_branches_end(const struct lb_haproxy_branches *b)
{
	if (b->depth)
		lb_stmt_fail(b->open[b->depth - 1].opened, "an .if lacks its .endif");
}
