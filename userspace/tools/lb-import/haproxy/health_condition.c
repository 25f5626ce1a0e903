/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/haproxy/health_condition.h"

#include <string.h>

#include "tools/lb-import/haproxy/routing.h"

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

/* --- tests ------------------------------------------------------------------------------------ */

bool lb_health_covers(const char *pattern, const char *paths)
{
	size_t size = strlen(pattern);

	if (size && pattern[size - 1] == '*')
		return !strncmp(pattern, paths, size - 1);
	return !strcmp(pattern, paths);
}

/* The values of <t> are paths, or with <prefix> their beginnings. */
static struct lb_health_condition health_paths(const struct reading *r,
					       const struct lb_haproxy_test *t, bool prefix)
{
	struct lb_job *job = t->s->job;
	bool matches = false;

	for (size_t i = 0; i < t->values.count; i++) {
		const char *word = t->values.at[i];
		const char *pattern = lb_job_print(job, "%s%s", word, prefix ? "*" : "");

		if (strpbrk(word, "?*") || (word[0] != '/' && !lb_word_has_variable(word)))
			return UNKNOWN;
		if (r->patterns)
			lb_job_push(job, r->patterns, pattern);
		matches |= lb_health_covers(pattern, r->paths);
	}
	return lb_health_constant(job, matches);
}

/* The values of <t> compare the servers of <backend> with a number. */
static struct lb_health_condition health_servers(const struct lb_haproxy_test *t,
						 const char *backend)
{
	const size_t count = t->values.count;
	const char *relation = count == 2 ? t->values.at[0] : "eq";
	const char *number = count ? lb_stmt_fixed(t->s, t->values.at[count - 1]) : "";
	struct lb_health_term term = {backend, .negated = lb_word_among(relation, "ge|gt")};

	if (!count || count > 2 || !lb_word_digits(&number, &term.servers) || *number)
		return UNKNOWN;
	if (!lb_word_among(relation, term.servers ? "lt|le|ge|gt" : "lt|le|ge|gt|eq"))
		return UNKNOWN;
	term.servers += lb_word_among(relation, "le|gt|eq");
	return health_single(t->s->job, term);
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

static struct lb_health_condition health_test(const struct reading *r,
					      const struct lb_haproxy_test *t)
{
	const struct lb_stmt *s = t->s;
	const char *fetch = t->fetch, *method = t->method, *open = strchr(fetch, '(');
	const char *backend =
		open ? lb_stmt_fixed(s, lb_job_copy(s->job, open + 1, strcspn(open + 1, "/)")))
		     : "";

	if (strchr(fetch, ',') || t->files.count)
		return UNKNOWN;
	if (lb_word_among(fetch, "path|url|path_beg|url_beg") && lb_word_among(method, "|str|beg"))
		return health_paths(r, t,
				    method[0] ? method[0] == 'b' : strchr(fetch, '_') != NULL);
	if (lb_word_after(fetch, "nbsrv(") && lb_word_among(method, "|int"))
		return health_servers(t, backend);
	if (t->values.count)
		return UNKNOWN;
	if (lb_word_among(fetch, "always_true|req.proto_http"))
		return lb_health_constant(s->job, true);
	/* A daemon that stops fails its probes anyway. */
	if (lb_word_among(fetch, "always_false|stopping"))
		return lb_health_constant(s->job, false);
	if ((lb_word_after(fetch, "nbsrv(") && !strcmp(method, "bool")) ||
	    (lb_word_after(fetch, "srv_is_up(") && health_has_one_server(s, backend)))
		return health_single(s->job, (struct lb_health_term){backend, 1, true});
	return UNKNOWN;
}

static struct lb_health_condition health_clause(const struct reading *r, struct lb_job *job,
						const struct lb_array *clause)
{
	struct lb_health_condition all = lb_health_constant(job, true);

	for (size_t i = 0; i < clause->count; i++) {
		const struct lb_haproxy_term *term = clause->at[i];
		struct lb_health_condition any = {0};

		for (size_t j = 0; j < term->tests.count; j++)
			any = lb_health_or(job, any, health_test(r, term->tests.at[j]));
		all = lb_health_and(job, all, term->negated ? lb_health_not(job, any) : any);
	}
	return all;
}

struct lb_health_condition lb_health_condition_of(const struct lb_stmt *s, const char *paths,
						  struct lb_array *patterns)
{
	const struct reading r = {paths, patterns};
	const struct lb_haproxy_condition c = lb_haproxy_condition_as_written(s);
	struct lb_health_condition any = {0};

	for (size_t i = 0; i < c.clauses.count; i++)
		any = lb_health_or(s->job, any, health_clause(&r, s->job, c.clauses.at[i]));
	return c.negated ? lb_health_not(s->job, any) : any;
}
