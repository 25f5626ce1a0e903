/* SPDX-License-Identifier: MIT */
/* Reads HAProxy's conditions and ACLs, as far as they are about addresses, names and ports. */
#include <ctype.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/regular_file.h"
#include "config/prefix_file.h"
#include "tools/lb-import/haproxy/haproxy.h"
#include "tools/lb-import/sni_routes.h"

#define SNI  "req_ssl_sni|req.ssl_sni|req_ssl_sni,lower|req.ssl_sni,lower"
#define ALPN "req.ssl_alpn"

/* One test, like `src -f FILE 10.0.0.0/8`. */
struct test {
	const struct lb_stmt *s;
	const char *fetch, *method, *file;
	struct lb_array values;
	bool any_case;
};

/* What a term says. <never>: it holds for no client. */
struct term {
	struct lb_haproxy_clause c;
	bool never;
};

static struct test condition_parse_test(const struct lb_stmt *s, size_t i, size_t end)
{
	struct test t = {.s = s, .fetch = lb_stmt_word(s, i++), .method = "str"};

	for (; i < end && lb_stmt_word(s, i)[0] == '-'; i++) {
		const char *flag = lb_stmt_word(s, i);

		if (!strcmp(flag, "-m"))
			t.method = lb_stmt_word(s, ++i);
		else if (!strcmp(flag, "-f") && !t.file)
			t.file = lb_stmt_word(s, ++i);
		else if (!strcmp(flag, "-i"))
			t.any_case = true;
		else if (!lb_word_among(flag, "-n|--"))
			t.fetch = "";
	}
	for (; i < end; i++)
		lb_job_push(s->job, &t.values, lb_stmt_fixed(s, lb_stmt_word(s, i)));
	return t;
}

/* Adds the lines of the test's file to its values. False: it cannot be read. */
static bool condition_read_file(struct test *t)
{
	struct lb_array sources = lb_source_include(t->s, NULL, lb_stmt_fixed(t->s, t->file));
	struct lb_array lines;

	if (!sources.count)
		return false;
	lines = lb_word_split(t->s->job, ((struct lb_source *)sources.at[0])->text, "\n");
	for (size_t i = 0; i < lines.count; i++) {
		struct lb_array words = lb_word_split(t->s->job, lines.at[i], " \t");

		if (words.count && *(char *)words.at[0] != '#')
			lb_job_push(t->s->job, &t->values, words.at[0]);
	}
	lb_remark_note(t->s, "the output has the present entries of %s, not the file", t->file);
	return true;
}

/* False if the daemon would refuse the test's file: it has netmasks, for example, or no entry. */
static bool condition_can_keep_file(const struct test *t)
{
	int fd = t->s->job->isolated ? -1 : lb_regular_file_open(t->file);
	LB_AUTO_FCLOSE FILE *in = fd < 0 ? NULL : fdopen(fd, "r");
	struct lb_prefixes prefixes = {0};
	char problem[256];
	size_t line = 0;
	bool good;

	if (!in) {
		lb_cleanup_close(&fd);
		return true;
	}
	good = !lb_prefix_file_read(in, &prefixes, &line, problem, sizeof(problem)) &&
	       prefixes.count;
	lb_prefixes_free(&prefixes);
	return good;
}

/* The daemon compares protocols exactly, and clients write them in lower case. */
static char *condition_protocol(const struct test *t, const char *value)
{
	char *name = lb_job_print(t->s->job, "%s", value);

	for (char *c = name; *c && t->any_case; c++)
		*c = (char)tolower((unsigned char)*c);
	return name;
}

static bool condition_add_name(const struct test *t, const char *value, struct lb_array *names)
{
	struct lb_job *job = t->s->job;

	if (!t->any_case)
		lb_sni_routes_check_case(t->s, value);
	if (!strcmp(t->method, "reg"))
		return lb_sni_routes_of_regex(t->s, value, names);
	if (strchr(value, '*')) {
		lb_remark_note(t->s, "%.80s is left out: for HAProxy the star is no wildcard",
			       value);
	} else if (!strcmp(t->method, "str")) {
		lb_job_push(job, names, value);
	} else if (!strcmp(t->method, "end")) {
		lb_job_push(job, names, lb_job_print(job, "**%s", value));
	} else if (!strcmp(t->method, "beg")) {
		lb_job_push(job, names, lb_job_print(job, "%s**", value));
	} else if (!strcmp(t->method, "dom")) {
		value += value[0] == '.';
		lb_job_push(job, names, value);
		lb_job_push(job, names, lb_job_print(job, "**.%s", value));
		lb_remark_differs(t->s, "-m dom now matches %.80s only at the end of a name",
				  value);
	} else {
		return false;
	}
	return true;
}

/* Whether <number> is among values like "80", "8000:8010" or "gt", "1023". */
static bool condition_has_number(const struct test *t, uint64_t number)
{
	const char *relation = "eq";

	for (size_t i = 0; i < t->values.count; i++) {
		const char *at = t->values.at[i];
		uint64_t low = 0, high;

		if (lb_word_among(at, "eq|ge|gt|le|lt")) {
			relation = at;
			continue;
		}
		lb_word_digits(&at, &low);
		high = *at ? UINT64_MAX : low;
		if (*at++)
			lb_word_digits(&at, &high);
		if ((strchr(relation, 'e') && number >= low && number <= high) ||
		    (relation[0] == 'g' && number > low) || (relation[0] == 'l' && number < low))
			return true;
	}
	return false;
}

/* `sc0_conn_cur gt 10`, `src_conn_rate(table) ge 5` and their like. */
static bool condition_read_counter(const struct test *t, struct lb_haproxy_clause *c)
{
	const char *counter = strstr(t->fetch, "_conn_");

	if (!counter || !lb_word_among(t->fetch, "sc*|src_*") || t->values.count != 2 ||
	    !lb_word_among(counter + 1, "conn_cur*|conn_rate*") ||
	    !lb_word_among(t->values.at[0], "gt|ge"))
		return false;
	c->counter = lb_word_after(counter, "_conn_cur") ? "conn_cur" : "conn_rate";
	c->limit = lb_stmt_number(t->s, t->values.at[1]);
	c->limit -= c->limit && !strcmp(t->values.at[0], "ge");
	return true;
}

/* Adds what <t> holds for to <term>: several lines of one ACL are alternatives. */
static void condition_add_test(struct term *term, struct test t, uint16_t port, bool alone)
{
	struct lb_haproxy_clause *c = &term->c;
	bool known = true, never = false;

	if (t.file && alone && !t.values.count && !strcmp(t.fetch, "src") &&
	    condition_can_keep_file(&t)) {
		c->clients_file = t.file;
	} else if (t.file && !condition_read_file(&t)) {
		known = false;
	} else if (!strcmp(t.fetch, "src")) {
		c->has_clients = true;
		for (size_t i = 0; i < t.values.count; i++)
			known &= lb_clients_add(t.s->job, &c->clients,
						strcmp(t.values.at[i], "localhost") ? t.values.at[i]
										    : "127.0.0.1");
	} else if (lb_word_among(t.fetch, SNI)) {
		c->has_names = true;
		known = strcmp(t.method, "found");
		for (size_t i = 0; i < t.values.count; i++)
			known &= condition_add_name(&t, t.values.at[i], &c->names);
	} else if (lb_word_among(t.fetch, ALPN) && !strcmp(t.method, "str") && t.values.count) {
		for (size_t i = 0; i < t.values.count; i++)
			lb_job_push(t.s->job, &c->alpn, condition_protocol(&t, t.values.at[i]));
	} else if (lb_word_among(t.fetch, "req_ssl_hello_type|req.ssl_hello_type")) {
		known = c->tls = alone && condition_has_number(&t, 1);
	} else if (!strcmp(t.fetch, "dst_port") && port) {
		never = !condition_has_number(&t, port);
	} else if (lb_word_among(t.fetch, "always_true|always_false")) {
		never = !strcmp(t.fetch, "always_false");
	} else {
		known = alone && condition_read_counter(&t, c);
	}
	c->unknown |= !known;
	term->never &= never;
}

static struct term condition_of_acl(const struct lb_stmt *s, const char *name, uint16_t port)
{
	struct term term = {.never = true};
	struct lb_array lines = {0};
	const char *fetch = NULL;

	for (const struct lb_stmt *block = s->parent; block; block = block->inherits)
		lb_stmt_each (acl, block)
			if (lb_stmt_is(acl, "acl") && !strcmp(lb_stmt_word(acl, 1), name))
				lb_job_push(s->job, &lines, acl);
	for (size_t i = 0; i < lines.count; i++) {
		const struct lb_stmt *acl = lines.at[i];
		struct test t = condition_parse_test(acl, 2, acl->words.count);

		term.c.unknown |= fetch && strcmp(fetch, t.fetch) &&
				  !(lb_word_among(fetch, SNI) && lb_word_among(t.fetch, SNI));
		fetch = t.fetch;
		condition_add_test(&term, t, port, lines.count == 1);
	}
	if (lines.count)
		return term;
	term.never = !strcmp(name, "FALSE");
	term.c.waited = !strcmp(name, "WAIT_END");
	term.c.has_clients = !strcmp(name, "LOCALHOST");
	if (term.c.has_clients) {
		lb_clients_add(s->job, &term.c.clients, "127.0.0.0/8");
		lb_clients_add(s->job, &term.c.clients, "::1");
	}
	term.c.unknown = !lb_word_among(name, "TRUE|FALSE|WAIT_END|LOCALHOST");
	return term;
}

static size_t condition_count_terms(const struct lb_haproxy_clause *c)
{
	return (size_t)c->unknown + c->has_clients + !!c->clients_file + c->has_names +
	       !!c->alpn.count + c->tls + c->not_tls + c->waited + !!c->counter;
}

bool lb_haproxy_clause_is_of_clients(const struct lb_haproxy_clause *c)
{
	return condition_count_terms(c) == c->has_clients;
}

static void condition_negate(struct lb_job *job, struct term *term)
{
	struct lb_haproxy_clause *c = &term->c;
	size_t terms = condition_count_terms(c);

	if (term->never || !terms)
		*term = (struct term){.never = !term->never};
	else if (terms == 1 && c->has_clients)
		c->clients = lb_clients_others(job, c->clients);
	else if (terms == 1 && c->clients_file)
		c->not_in_file = !c->not_in_file;
	else if (terms == 1 && (c->tls || c->not_tls))
		*c = (struct lb_haproxy_clause){.tls = c->not_tls, .not_tls = c->tls};
	else
		c->unknown = true;
}

static void condition_and(struct lb_job *job, struct term *all, const struct term *more)
{
	struct lb_haproxy_clause *a = &all->c;
	const struct lb_haproxy_clause *b = &more->c;

	all->never |= more->never;
	if (!condition_count_terms(a)) {
		*a = *b;
		return;
	}
	a->unknown |= b->unknown || b->counter || b->clients_file || a->counter ||
		      a->clients_file || (a->has_names && b->has_names) ||
		      (a->alpn.count && b->alpn.count);
	if (b->has_clients)
		a->clients =
			a->has_clients ? lb_clients_both(job, a->clients, b->clients) : b->clients;
	a->names = b->has_names ? b->names : a->names;
	a->alpn = b->alpn.count ? b->alpn : a->alpn;
	a->has_clients |= b->has_clients;
	a->has_names |= b->has_names;
	a->tls |= b->tls;
	a->not_tls |= b->not_tls;
	a->waited |= b->waited;
}

/* Reads the term at word *i, and moves *i to its last word. */
static struct term condition_read_term(const struct lb_stmt *s, size_t *i, uint16_t port)
{
	const char *word = lb_stmt_word(s, *i);
	struct term term = {.never = true};
	bool negated = false;

	while (*word == '!') {
		negated = !negated;
		if (!*++word)
			word = lb_stmt_word(s, ++*i);
	}
	if (!strcmp(word, "{")) {
		size_t end = lb_stmt_search(s, *i, "}");

		if (!end)
			lb_stmt_fail(s, "a { lacks its }");
		condition_add_test(&term, condition_parse_test(s, *i + 1, end), port, true);
		*i = end;
	} else {
		term = condition_of_acl(s, word, port);
	}
	if (negated)
		condition_negate(s->job, &term);
	return term;
}

/* `unless A or B` is `if !A !B`. */
static struct term condition_none_of(struct lb_job *job, const struct lb_array *clauses)
{
	struct term all = {0};

	for (size_t i = 0; i < clauses->count; i++) {
		struct term one = {.c = *(struct lb_haproxy_clause *)clauses->at[i]};

		condition_negate(job, &one);
		condition_and(job, &all, &one);
	}
	return all;
}

static void condition_keep(struct lb_job *job, struct lb_array *clauses, const struct term *term)
{
	if (!term->never)
		lb_job_push(job, clauses,
			    memcpy(lb_job_alloc(job, sizeof(term->c)), &term->c, sizeof(term->c)));
}

struct lb_array lb_haproxy_condition(const struct lb_stmt *s, uint16_t port)
{
	size_t start = lb_stmt_search(s, 1, "if|unless");
	struct lb_array clauses = {0};
	struct term all = {0};

	for (size_t i = start + 1; start && i < s->words.count; i++) {
		struct term term;

		if (!strcmp(lb_stmt_word(s, i), "||") || !strcasecmp(lb_stmt_word(s, i), "or")) {
			condition_keep(s->job, &clauses, &all);
			all = (struct term){0};
			continue;
		}
		term = condition_read_term(s, &i, port);
		condition_and(s->job, &all, &term);
	}
	condition_keep(s->job, &clauses, &all);
	if (start && !strcmp(lb_stmt_word(s, start), "unless")) {
		all = condition_none_of(s->job, &clauses);
		clauses = (struct lb_array){0};
		condition_keep(s->job, &clauses, &all);
	}
	return clauses;
}
