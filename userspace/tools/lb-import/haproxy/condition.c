/* SPDX-License-Identifier: MIT */
/* Reads HAProxy's conditions and ACLs, and combines the results of their tests. */
#include <string.h>

#include "base/cleanup.h"
#include "tools/lb-import/haproxy/routing.h"

/* Reads the words of <s> from <i> to before <end>. <at> is the statement for remarks. */
static struct lb_haproxy_test *condition_read_test(const struct lb_stmt *at,
						   const struct lb_stmt *s, size_t i, size_t end)
{
	struct lb_haproxy_test *t = lb_job_new(s->job, struct lb_haproxy_test);

	*t = (struct lb_haproxy_test){.s = at, .fetch = lb_stmt_word(s, i++), .method = ""};
	while (i < end && lb_stmt_word(s, i)[0] == '-') {
		const char *flag = lb_stmt_word(s, i++);

		if (!strcmp(flag, "--"))
			break;
		if (!strcmp(flag, "-m"))
			t->method = lb_stmt_word(s, i++);
		else if (!strcmp(flag, "-f"))
			lb_job_push(s->job, &t->files, lb_stmt_word(s, i++));
		else if (!strcmp(flag, "-i"))
			t->any_case = true;
		else if (!strcmp(flag, "-u"))
			i++;
		else if (!lb_word_among(flag, "-n|-M"))
			t->method = flag;
	}
	for (; i < end; i++)
		lb_job_push(s->job, &t->values, lb_stmt_word(s, i));
	return t;
}

/* An ACL that HAProxy defines itself. Any other name stands for a fetch that nothing knows. */
static struct lb_haproxy_test *condition_predefined(const struct lb_stmt *s, const char *name)
{
	static const char *const acls[][2] = {
		{"TRUE", "always_true"},
		{"FALSE", "always_false"},
		{"HTTP", "req.proto_http"},
		{"LOCALHOST", "src 127.0.0.0/8 ::1"},
		{"WAIT_END", "wait_end"},
		{"REQ_CONTENT", "req.len gt 0"},
		{"RDP_COOKIE", "req.rdp_cookie_cnt gt 0"},
	};
	struct lb_stmt line = {.job = s->job};

	for (size_t i = 0; i < LB_ARRAY_SIZE(acls); i++)
		if (!strcmp(name, acls[i][0]))
			line.words = lb_word_split(s->job, acls[i][1], " ");
	if (!line.words.count)
		lb_job_push(s->job, &line.words, lb_job_print(s->job, "acl %s", name));
	return condition_read_test(s, &line, 0, line.words.count);
}

/* Reads the term at word *i, and moves *i to its last word. */
static struct lb_haproxy_term *condition_read_term(const struct lb_stmt *s, size_t *i)
{
	struct lb_haproxy_term *term = lb_job_new(s->job, struct lb_haproxy_term);
	const char *word = lb_stmt_word(s, *i);

	while (*word == '!') {
		term->negated = !term->negated;
		if (!*++word)
			word = lb_stmt_word(s, ++*i);
	}
	if (!strcmp(word, "{")) {
		size_t end = lb_stmt_search(s, *i, "}");

		if (!end)
			lb_stmt_fail(s, "a { lacks its }");
		lb_job_push(s->job, &term->tests, condition_read_test(s, s, *i + 1, end));
		*i = end;
		return term;
	}
	for (const struct lb_stmt *block = s->parent; block; block = block->inherits)
		lb_stmt_each (acl, block)
			if (!strcmp(lb_stmt_word(acl, 1), word) && lb_stmt_is(acl, "acl"))
				lb_job_push(s->job, &term->tests,
					    condition_read_test(acl, acl, 2, acl->words.count));
	if (!term->tests.count)
		lb_job_push(s->job, &term->tests, condition_predefined(s, word));
	return term;
}

struct lb_haproxy_condition lb_haproxy_condition_as_written(const struct lb_stmt *s)
{
	size_t start = lb_stmt_search(s, 1, "if|unless");
	struct lb_haproxy_condition c = {s, .negated = !strcmp(lb_stmt_word(s, start), "unless")};
	struct lb_array *clause = lb_job_new(s->job, struct lb_array);

	lb_job_push(s->job, &c.clauses, clause);
	for (size_t i = start + 1; start && i < s->words.count; i++) {
		if (!strcmp(lb_stmt_word(s, i), "||") || !strcasecmp(lb_stmt_word(s, i), "or")) {
			clause = lb_job_new(s->job, struct lb_array);
			lb_job_push(s->job, &c.clauses, clause);
		} else {
			lb_job_push(s->job, clause, condition_read_term(s, &i));
		}
	}
	if (c.negated && c.clauses.count == 1 && clause->count == 1) {
		((struct lb_haproxy_term *)clause->at[0])->negated ^= true;
		c.negated = false;
	}
	return c;
}

static bool condition_fix_values(const struct lb_haproxy_test *t)
{
	for (size_t i = 0; i < t->values.count; i++)
		t->values.at[i] = (void *)lb_stmt_fixed(t->s, t->values.at[i]);
	return false; /* go on to the next test */
}

struct lb_haproxy_condition lb_haproxy_condition(const struct lb_stmt *s)
{
	struct lb_haproxy_condition c = lb_haproxy_condition_as_written(s);

	lb_haproxy_condition_has(&c, condition_fix_values);
	return c;
}

/* Where all terms of <clause> hold. NULL: routes cannot say it, because of the fetch *unknown. */
static const struct lb_choice *condition_of_clause(const struct lb_stmt *s,
						   const struct lb_array *clause,
						   const struct lb_haproxy_arrival *arrival,
						   const char **unknown)
{
	const struct lb_choice *yes = lb_choice_truth(s, true), *no = lb_choice_truth(s, false);
	const struct lb_choice *all = yes;
	const char *fetch = NULL;

	for (size_t i = clause->count; i--;) {
		const struct lb_haproxy_term *term = clause->at[i];
		const struct lb_choice *any = no;

		for (size_t j = term->tests.count; any && j--;) {
			const struct lb_haproxy_test *test = term->tests.at[j];
			const struct lb_choice *holds = lb_haproxy_test(test, arrival);

			fetch = holds ? fetch : test->fetch;
			any = holds ? lb_choice_if(holds, yes, any) : NULL;
		}
		if (any)
			all = lb_choice_simplify(term->negated ? lb_choice_if(any, no, all)
							       : lb_choice_if(any, all, no));
	}
	/* A test does not matter beside others that never hold, but an ACL must exist. */
	if (!fetch || (!all->next && !all->value && !lb_word_after(fetch, "acl ")))
		return all;
	*unknown = fetch;
	return NULL;
}

const struct lb_choice *lb_haproxy_condition_holds(const struct lb_haproxy_condition *c,
						   const struct lb_haproxy_arrival *arrival,
						   const char **unknown)
{
	const struct lb_choice *holds = lb_choice_truth(c->s, c->negated);

	for (size_t i = c->clauses.count; i--;) {
		const struct lb_choice *clause =
			condition_of_clause(c->s, c->clauses.at[i], arrival, unknown);

		if (clause)
			holds = lb_choice_if(clause, lb_choice_truth(c->s, !c->negated), holds);
		else if (c->negated)
			return lb_choice_truth(c->s, false);
	}
	return lb_choice_simplify(holds);
}

bool lb_haproxy_condition_has(const struct lb_haproxy_condition *c,
			      bool (*is_wanted)(const struct lb_haproxy_test *))
{
	for (size_t i = 0; i < c->clauses.count; i++) {
		const struct lb_array *clause = c->clauses.at[i];

		for (size_t j = 0; j < clause->count; j++) {
			const struct lb_haproxy_term *term = clause->at[j];

			for (size_t k = 0; k < term->tests.count; k++)
				if (is_wanted(term->tests.at[k]))
					return true;
		}
	}
	return false;
}
