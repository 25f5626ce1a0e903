/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/haproxy/health_condition.h"

#include <string.h>

#define CLAUSES_MAX 64

#define UNKNOWN ((struct lb_health_condition){.unknown = true})

/* What a condition is read for. */
struct reading {
	const char *paths;
	struct lb_array *patterns;
};

/* --- logic ------------------------------------------------------------------------------------ */

struct lb_health_condition lb_health_constant(struct lb_job *job, bool value)
{
	struct lb_health_condition c = {0};

	if (value)
		lb_job_push(job, &c.clauses, lb_job_new(job, struct lb_array));
	return c;
}

bool lb_health_is_false(struct lb_health_condition c)
{
	return !c.unknown && !c.clauses.count;
}

bool lb_health_is_true(struct lb_health_condition c)
{
	return !c.unknown && c.clauses.count && !((struct lb_array *)c.clauses.at[0])->count;
}

static struct lb_health_condition health_single(struct lb_job *job, struct lb_health_term term)
{
	struct lb_health_condition c = lb_health_constant(job, true);
	struct lb_health_term *copy = lb_job_new(job, struct lb_health_term);

	if (!term.servers)
		return lb_health_constant(job, term.negated);
	*copy = term;
	lb_job_push(job, c.clauses.at[0], copy);
	return c;
}

static void health_append(struct lb_job *job, struct lb_array *to, const struct lb_array *from)
{
	lb_job_spend(job, 8 * from->count);
	for (size_t i = 0; i < from->count; i++)
		lb_job_push(job, to, from->at[i]);
}

struct lb_health_condition lb_health_or(struct lb_job *job, struct lb_health_condition a,
					struct lb_health_condition b)
{
	struct lb_health_condition c = {0};

	if (lb_health_is_true(a) || lb_health_is_true(b))
		return lb_health_constant(job, true);
	if (a.unknown || b.unknown || a.clauses.count + b.clauses.count > CLAUSES_MAX)
		return UNKNOWN;
	health_append(job, &c.clauses, &a.clauses);
	health_append(job, &c.clauses, &b.clauses);
	return c;
}

/* The clause with the terms of <a> and <b>, each once. NULL: they contradict each other. */
static struct lb_array *health_join(struct lb_job *job, const struct lb_array *a,
				    const struct lb_array *b)
{
	struct lb_array *both = lb_job_new(job, struct lb_array);

	health_append(job, both, a);
	lb_job_spend(job, (a->count + 1) * (b->count + 1));
	for (size_t j = 0; j < b->count; j++) {
		const struct lb_health_term *term = b->at[j], *same = NULL;

		for (size_t i = 0; i < a->count; i++) {
			const struct lb_health_term *other = a->at[i];

			if (other->servers == term->servers &&
			    !strcmp(other->backend, term->backend))
				same = other;
		}
		if (same && same->negated != term->negated)
			return NULL;
		if (!same)
			lb_job_push(job, both, term);
	}
	return both;
}

struct lb_health_condition lb_health_and(struct lb_job *job, struct lb_health_condition a,
					 struct lb_health_condition b)
{
	struct lb_health_condition c = {0};

	if (lb_health_is_false(a) || lb_health_is_false(b))
		return c;
	if (a.unknown || b.unknown || a.clauses.count * b.clauses.count > CLAUSES_MAX)
		return UNKNOWN;
	for (size_t i = 0; i < a.clauses.count; i++)
		for (size_t j = 0; j < b.clauses.count; j++) {
			struct lb_array *both = health_join(job, a.clauses.at[i], b.clauses.at[j]);

			if (both)
				lb_job_push(job, &c.clauses, both);
		}
	return c;
}

struct lb_health_condition lb_health_not(struct lb_job *job, struct lb_health_condition c)
{
	struct lb_health_condition all = lb_health_constant(job, true);

	if (c.unknown)
		return c;
	for (size_t i = 0; i < c.clauses.count; i++) {
		const struct lb_array *clause = c.clauses.at[i];
		struct lb_health_condition any = {0};

		for (size_t j = 0; j < clause->count; j++) {
			struct lb_health_term term = *(struct lb_health_term *)clause->at[j];

			term.negated = !term.negated;
			any = lb_health_or(job, any, health_single(job, term));
		}
		all = lb_health_and(job, all, any);
	}
	return all;
}

/* --- expressions ------------------------------------------------------------------------------ */

bool lb_health_covers(const char *pattern, const char *paths)
{
	size_t size = strlen(pattern);

	if (size && pattern[size - 1] == '*')
		return !strncmp(pattern, paths, size - 1);
	return !strcmp(pattern, paths);
}

/* The words from <i> to before <end> are paths, or with <prefix> their beginnings. */
static struct lb_health_condition health_paths(const struct reading *r, const struct lb_stmt *s,
					       size_t i, size_t end, bool prefix)
{
	bool matches = false;

	for (; i < end; i++) {
		const char *word = lb_stmt_word(s, i);
		const char *pattern = lb_job_print(s->job, "%s%s", word, prefix ? "*" : "");

		if (strpbrk(word, "?*") || (word[0] != '/' && !lb_word_has_variable(word)))
			return UNKNOWN;
		if (r->patterns)
			lb_job_push(s->job, r->patterns, pattern);
		matches |= lb_health_covers(pattern, r->paths);
	}
	return lb_health_constant(s->job, matches);
}

/* The words from <i> to before <end> compare the servers of <backend> with a number. */
static struct lb_health_condition health_servers(const struct lb_stmt *s, size_t i, size_t end,
						 const char *backend)
{
	const char *relation = end - i == 2 ? lb_stmt_word(s, i) : "eq";
	const char *number = lb_stmt_fixed(s, lb_stmt_word(s, end - 1));
	struct lb_health_term term = {backend, .negated = lb_word_among(relation, "ge|gt")};

	if (i == end || end - i > 2 || !lb_word_digits(&number, &term.servers) || *number)
		return UNKNOWN;
	if (!lb_word_among(relation, term.servers ? "lt|le|ge|gt" : "lt|le|ge|gt|eq"))
		return UNKNOWN;
	term.servers += lb_word_among(relation, "le|gt|eq");
	return health_single(s->job, term);
}

/* `srv_is_up(BACKEND/SERVER)` counts the servers too, if the backend has no other one. */
static bool health_has_one_server(const struct lb_stmt *s, const char *backend)
{
	const struct lb_stmt *proxy = lb_stmt_named(s->parent->parent, "backend|listen", backend);
	size_t count = 0;

	lb_stmt_each (line, proxy)
		count += lb_stmt_is(line, "server") + 2 * lb_stmt_is(line, "server-template");
	return count == 1;
}

/* The fetch in word number <i> of <s>, with its flags and patterns up to before <end>. */
static struct lb_health_condition health_expression(const struct reading *r,
						    const struct lb_stmt *s, size_t i, size_t end)
{
	const char *fetch = lb_stmt_word(s, i), *method = "", *open = strchr(fetch, '(');
	const char *backend =
		open ? lb_stmt_fixed(s, lb_job_copy(s->job, open + 1, strcspn(open + 1, "/)")))
		     : "";

	for (i++; i < end && lb_word_among(lb_stmt_word(s, i), "-i|-m|--"); i++)
		if (!strcmp(lb_stmt_word(s, i), "-m") && i + 1 < end)
			method = lb_stmt_word(s, ++i);
	if (strchr(fetch, ','))
		return UNKNOWN;
	/* A daemon that stops fails its probes anyway. */
	if (i == end && lb_word_among(fetch, "always_true|always_false|stopping"))
		return lb_health_constant(s->job, !strcmp(fetch, "always_true"));
	if (lb_word_among(fetch, "path|url|path_beg|url_beg") && lb_word_among(method, "|str|beg"))
		return health_paths(r, s, i, end,
				    method[0] ? method[0] == 'b' : strchr(fetch, '_') != NULL);
	if (lb_word_after(fetch, "nbsrv(") && lb_word_among(method, "|int"))
		return health_servers(s, i, end, backend);
	if (i == end && ((lb_word_after(fetch, "nbsrv(") && !strcmp(method, "bool")) ||
			 (lb_word_after(fetch, "srv_is_up(") && health_has_one_server(s, backend))))
		return health_single(s->job, (struct lb_health_term){backend, 1, true});
	return UNKNOWN;
}

static struct lb_health_condition health_acl(const struct reading *r, const struct lb_stmt *s,
					     const char *name)
{
	struct lb_health_condition any = {0};
	bool found = false;

	for (const struct lb_stmt *proxy = s->parent; proxy; proxy = proxy->inherits)
		lb_stmt_each (acl, proxy) {
			if (!lb_stmt_is(acl, "acl") || strcmp(lb_stmt_word(acl, 1), name))
				continue;
			found = true;
			any = lb_health_or(s->job, any,
					   health_expression(r, acl, 2, acl->words.count));
		}
	if (found)
		return any;
	if (lb_word_among(name, "TRUE|HTTP|FALSE"))
		return lb_health_constant(s->job, strcmp(name, "FALSE"));
	return UNKNOWN;
}

struct lb_health_condition lb_health_condition_of(const struct lb_stmt *s, const char *paths,
						  struct lb_array *patterns)
{
	const struct reading r = {paths, patterns};
	const size_t first = lb_stmt_search(s, 1, "if|unless");
	struct lb_health_condition any = {0}, all = lb_health_constant(s->job, true);
	bool negated = false;

	for (size_t i = first + 1; first && i < s->words.count; i++) {
		const char *word = lb_stmt_word(s, i);
		size_t end = i;
		struct lb_health_condition one;

		if (!strcmp(word, "||") || lb_word_among(word, "or|OR")) {
			any = lb_health_or(s->job, any, all);
			all = lb_health_constant(s->job, true);
			continue;
		}
		for (; *word == '!'; word++)
			negated = !negated;
		if (!*word)
			continue;
		if (!strcmp(word, "{"))
			end = lb_stmt_search(s, i + 1, "}") ?: s->words.count;
		one = end > i ? health_expression(&r, s, i + 1, end) : health_acl(&r, s, word);
		all = lb_health_and(s->job, all, negated ? lb_health_not(s->job, one) : one);
		negated = false;
		i = end;
	}
	any = lb_health_or(s->job, any, all);
	return first && !strcmp(lb_stmt_word(s, first), "unless") ? lb_health_not(s->job, any)
								  : any;
}
