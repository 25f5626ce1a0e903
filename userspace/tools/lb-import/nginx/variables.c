/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/nginx/variables.h"

#include <ctype.h>
#include <string.h>

#define DEPTH_MAX 32 /* of variables within variables, or behind each other */

struct variable {
	const char *begin, *end; /* in the text */
	const char *name;        /* with its $, without braces */
};

struct expansion {
	const struct lb_nginx_arrival *arrival;
	const struct lb_stmt *block; /* the `map` or `geo` whose source is being expanded */
	const char *before, *behind;
	unsigned int depth;
	bool is_source; /* of a map */
};

const char *lb_nginx_text(const struct lb_nginx_arrival *arrival, const char *text)
{
	struct lb_array *texts = arrival->texts;

	lb_job_spend(arrival->server->job, texts->count);
	for (size_t i = 0; i < texts->count; i++)
		if (!strcmp(texts->at[i], text))
			return texts->at[i];
	lb_job_push(arrival->server->job, texts, text);
	return text;
}

/* Finds the first variable in <text>. */
static bool variables_next(struct lb_job *job, const char *text, struct variable *v)
{
	const char *name;

	v->begin = strchr(text, '$');
	if (!v->begin)
		return false;
	v->end = name = v->begin + 1 + (v->begin[1] == '{');
	while (isalnum((unsigned char)*v->end) || *v->end == '_')
		v->end++;
	v->name = lb_job_print(job, "$%.*s", (int)(v->end - name), name);
	v->end += v->begin[1] == '{' && *v->end == '}';
	return true;
}

/* The `set`, `map` or `geo` that gives <name> its value, or NULL. */
static const struct lb_stmt *variables_definition(const struct lb_stmt *server, const char *name)
{
	const struct lb_stmt *found = NULL;

	lb_stmt_each (s, server->parent)
		if (lb_stmt_is(s, "map|geo") &&
		    !strcasecmp(lb_stmt_word(s, s->words.count - 1), name))
			found = s;
	return lb_stmt_named(server, "set", name) ?: found;
}

/* The text that <definition> starts from. */
static const char *variables_source(const struct lb_stmt *definition)
{
	if (lb_stmt_is(definition, "set"))
		return lb_stmt_word(definition, 2);
	return definition->words.count > 2 ? lb_stmt_word(definition, 1) : "$remote_addr";
}

/* In `HOST:$server_port`, a backend without a port does the same for every port. */
static bool variables_is_fixed_port(const char *text, const struct variable *v, bool is_source)
{
	return !strcmp(v->name, "$server_port") &&
	       (is_source || v->begin == text || v->begin[-1] != ':');
}

static const struct lb_choice *variables_expand(struct expansion e, const struct lb_stmt *s,
						const char *text);

static const struct lb_choice *variables_insert(void *context, const struct lb_choice *c)
{
	const struct expansion *e = context;

	return variables_expand(
		*e, c->from,
		lb_job_print(c->from->job, "%s%s%s", e->before, (const char *)c->value, e->behind));
}

static const struct lb_choice *variables_look_up(void *context, const struct lb_choice *c)
{
	const struct expansion *e = context;

	return lb_nginx_map(e->arrival, e->block, c->value);
}

static const struct lb_choice *variables_value(struct expansion e, const struct lb_stmt *definition)
{
	struct lb_nginx_arrival early = *e.arrival;

	if (lb_stmt_is(definition, "set")) {
		/* `set` runs before nginx reads from the client. */
		early.prereads = early.ends_tls = false;
		e.arrival = &early;
		return variables_expand(e, definition, variables_source(definition));
	}
	e.is_source = true;
	e.block = definition;
	return lb_choice_then(variables_expand(e, definition, variables_source(definition)),
			      variables_look_up, &e);
}

static const struct lb_choice *variables_expand(struct expansion e, const struct lb_stmt *s,
						const char *text)
{
	const struct lb_nginx_arrival *a = e.arrival;
	struct variable v;

	lb_job_spend(s->job, 64 + strlen(text));
	if (e.depth++ == DEPTH_MAX)
		lb_stmt_fail(s, "a value needs more than %d variables, or itself", DEPTH_MAX);
	for (const char *at = text; variables_next(s->job, at, &v); at = v.end) {
		const struct lb_stmt *definition = variables_definition(a->server, v.name);

		if (!definition && !(a->port && variables_is_fixed_port(text, &v, e.is_source)))
			continue;
		e.before = lb_job_copy(s->job, text, (size_t)(v.begin - text));
		e.behind = v.end;
		return lb_choice_simplify(lb_choice_then(definition ? variables_value(e, definition)
								    : lb_choice_always(s, a->port),
							 variables_insert, &e));
	}
	return lb_choice_always(s, lb_nginx_text(a, text));
}

const struct lb_choice *lb_nginx_expand(const struct lb_nginx_arrival *arrival,
					const struct lb_stmt *s, const char *text)
{
	return variables_expand((struct expansion){arrival}, s, text);
}

static bool variables_read_port(const struct lb_stmt *server, const char *text, bool is_source,
				unsigned int depth)
{
	struct variable v;

	for (const char *at = text; depth < DEPTH_MAX && variables_next(server->job, at, &v);
	     at = v.end) {
		const struct lb_stmt *definition = variables_definition(server, v.name);

		if (variables_is_fixed_port(text, &v, is_source) ||
		    (definition &&
		     variables_read_port(server, variables_source(definition),
					 is_source || definition->is_block, depth + 1)))
			return true;
		lb_stmt_each (s, definition)
			if (variables_read_port(server, lb_stmt_word(s, 1), is_source, depth + 1))
				return true;
	}
	return false;
}

bool lb_nginx_reads_port(const struct lb_stmt *server)
{
	return variables_read_port(server, lb_nginx_value(server, "proxy_pass"), false, 0);
}
