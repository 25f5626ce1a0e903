/* SPDX-License-Identifier: MIT */
/* Reads the rules `use_backend` and `use-server`, also with names that HAProxy computes. */
#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/haproxy/routing.h"

struct switching {
	const struct lb_haproxy_arrival *arrival;
	const struct lb_stmt *holder; /* the block that has the targets */
	const char *keyword;          /* of a target */
	const struct lb_stmt *fallback;
	struct lb_array servers; /* for `use-server` */
};

/* A name like "pool_%[req.ssl_sni,lower,map(FILE,DEFAULT)]". */
struct computed {
	const struct switching *w;
	const char *before, *behind;
	struct lb_haproxy_test test; /* without values */
	const struct lb_choice *choice;
};

const struct lb_stmt *lb_haproxy_backend_of(const struct lb_stmt *s)
{
	const char *name = lb_stmt_fixed(s, lb_stmt_word(s, 1));
	const struct lb_stmt *backend = lb_stmt_named(s->parent->parent, "backend|listen", name);

	if (!backend)
		lb_remark_outage(s,
				 "there is no backend \"%.60s\": give lb-import all files together",
				 name);
	return backend;
}

const struct lb_stmt *lb_haproxy_default_backend(const struct lb_stmt *frontend)
{
	const struct lb_stmt *s = lb_stmt_setting(frontend, "default_backend");

	if (s)
		return lb_haproxy_backend_of(s);
	return lb_stmt_is(frontend, "listen") ? frontend : NULL;
}

/* Lets the clients of <test> go to the target with the computed part <name>, before all others. */
static bool switching_put_first(struct computed *c, const struct lb_haproxy_test *test,
				const char *name)
{
	const struct lb_choice *holds = lb_haproxy_test(test, c->w->arrival);
	const struct lb_stmt *target =
		lb_stmt_named(c->w->holder, c->w->keyword,
			      lb_job_print(test->s->job, "%s%s%s", c->before, name, c->behind));

	if (target && !target->is_block && !lb_haproxy_is_up(target, &c->w->servers, c->w->arrival))
		target = NULL;
	if (holds)
		c->choice = lb_choice_if(holds, lb_choice_always(test->s, target ?: c->w->fallback),
					 c->choice);
	return holds;
}

/* Without a map, the sample is a part of the target's name. */
static bool switching_by_name(struct computed *c)
{
	struct lb_job *job = c->test.s->job;
	bool is_port = !strcmp(c->test.fetch, "dst_port");

	if (!is_port && !strstr(c->test.fetch, "_sni") && !strstr(c->test.fetch, "_alpn"))
		return false;
	lb_stmt_each (target, c->w->holder) {
		const char *name = lb_word_after(lb_stmt_word(target, 1), c->before);
		size_t size = name ? strlen(name) : 0, rest = strlen(c->behind);
		struct lb_haproxy_test test = c->test;

		if (!lb_stmt_is(target, c->w->keyword) || size <= rest ||
		    strcmp(name + size - rest, c->behind))
			continue;
		name = lb_job_copy(job, name, size - rest);
		lb_job_push(job, &test.values, name);
		if ((!is_port || !name[strspn(name, "0123456789")]) &&
		    !switching_put_first(c, &test, name))
			return false;
	}
	return true;
}

static const char *switching_key(const void *line)
{
	return (*(struct lb_array *const *)line)->at[0];
}

static int switching_longer_first(const void *a, const void *b)
{
	return (int)strlen(switching_key(b)) - (int)strlen(switching_key(a));
}

static int switching_narrower_first(const void *a, const void *b)
{
	return (int)lb_clients_prefix_bits(switching_key(b)) -
	       (int)lb_clients_prefix_bits(switching_key(a));
}

static const char *switching_value(const struct lb_array *line)
{
	return line->count > 1 ? line->at[1] : "";
}

/* <map> is like "_end(FILE,DEFAULT)". A client without the sample does not get the default. */
static bool switching_by_map(struct computed *c, const char *map)
{
	struct lb_job *job = c->test.s->job;
	const char *open = strchr(map, '('), *method;
	struct lb_array arguments = lb_word_split(job, open ?: "", "(,)"), lines = {0};
	struct lb_haproxy_test test = c->test;

	if (!open || !arguments.count || strcmp(strchrnul(open, ')'), ")") ||
	    !lb_haproxy_read_patterns(test.s, arguments.at[0], &lines))
		return false;
	method = map == open ? "str" : lb_job_copy(job, map + 1, (size_t)(open - map - 1));
	test.method = "found";
	if (arguments.count > 1 && lb_word_among(test.fetch, "src|dst|dst_port"))
		test.fetch = "always_true";
	if (arguments.count > 1 && !switching_put_first(c, &test, arguments.at[1]))
		return false;
	/* HAProxy keeps these two kinds in trees, where the longest match wins. */
	if (lines.count && lb_word_among(method, "beg|ip"))
		qsort(lines.at, lines.count, sizeof(*lines.at),
		      method[0] == 'b' ? switching_longer_first : switching_narrower_first);
	for (size_t i = lines.count; i;) {
		const char *name = switching_value(lines.at[i - 1]);
		size_t end = i;

		test = c->test;
		test.method = method;
		while (i && !strcmp(switching_value(lines.at[i - 1]), name))
			i--;
		for (size_t j = i; j < end; j++)
			lb_job_push(job, &test.values, switching_key(&lines.at[j]));
		if (!switching_put_first(c, &test, name))
			return false;
	}
	return true;
}

/* A name that leads nowhere skips the remaining rules. NULL: routes cannot say it. */
static const struct lb_choice *switching_computed(const struct switching *w,
						  const struct lb_stmt *s)
{
	const char *word = lb_stmt_fixed(s, lb_stmt_word(s, 1));
	const char *open = strchr(word, '%'), *close = strchr(open, ']'), *fetch, *map;
	struct computed c = {w, .choice = lb_choice_always(s, w->fallback)};

	if (open[1] != '[' || !close || strchr(close, '%'))
		return NULL;
	c.before = lb_job_copy(s->job, word, (size_t)(open - word));
	c.behind = close + 1;
	fetch = lb_job_copy(s->job, open + 2, (size_t)(close - open - 2));
	map = strstr(fetch, ",map");
	c.test = (struct lb_haproxy_test){
		s, map ? lb_job_copy(s->job, fetch, (size_t)(map - fetch)) : fetch, ""};
	return (map ? switching_by_map(&c, map + strlen(",map")) : switching_by_name(&c)) ? c.choice
											  : NULL;
}

/* The target of <s>. NULL: HAProxy skips the rule, or it is left out. */
static const struct lb_choice *switching_target(const struct switching *w, const struct lb_stmt *s)
{
	const char *name = lb_stmt_word(s, 1);
	const struct lb_choice *computed;
	const struct lb_stmt *target;

	if (strchr(name, '%')) {
		computed = switching_computed(w, s);
		if (!computed)
			lb_remark_routing(s,
					  "this rule is left out: routes cannot compute its name");
		return computed;
	}
	if (lb_stmt_is(s, "use_backend")) {
		target = lb_haproxy_backend_of(s);
		return target ? lb_choice_always(s, target) : NULL;
	}
	target = lb_stmt_named(w->holder, w->keyword, name);
	if (!target)
		lb_remark_routing(s, "this rule is left out: there is no server \"%.60s\"", name);
	return target && lb_haproxy_is_up(target, &w->servers, w->arrival)
		       ? lb_choice_always(s, target)
		       : NULL;
}

static const struct lb_choice *switching_read(const struct switching *w,
					      const struct lb_stmt *proxy, const char *directive)
{
	const struct lb_choice *choice = lb_choice_always(w->fallback ?: proxy, w->fallback);
	struct lb_array rules = {0};

	lb_stmt_each (s, proxy)
		if (lb_stmt_is(s, directive))
			lb_job_push(s->job, &rules, s);
	for (size_t i = rules.count; i--;) {
		const struct lb_stmt *s = rules.at[i];
		const struct lb_choice *target = switching_target(w, s), *holds;
		struct lb_haproxy_condition condition = lb_haproxy_condition(s);
		const char *unknown = NULL;

		if (!target)
			continue;
		holds = lb_haproxy_condition_holds(&condition, w->arrival, &unknown);
		if (unknown)
			lb_remark_routing(s,
					  "%.60s gets no clients by this test of `%.60s`, which "
					  "routes cannot make",
					  lb_stmt_word(s, 1), unknown);
		choice = lb_choice_if(holds, target, choice);
	}
	return choice;
}

const struct lb_choice *lb_haproxy_use_backend(const struct lb_stmt *frontend,
					       const struct lb_haproxy_arrival *arrival)
{
	struct switching w = {arrival, frontend->parent, "backend|listen",
			      lb_haproxy_default_backend(frontend)};

	return switching_read(&w, frontend, "use_backend");
}

const struct lb_choice *lb_haproxy_use_server(const struct lb_stmt *backend,
					      const struct lb_haproxy_arrival *arrival)
{
	struct switching w = {arrival, backend, "server", backend};

	if (lb_stmt_find(backend, "use-server"))
		w.servers = lb_haproxy_servers(backend);
	return switching_read(&w, backend, "use-server");
}
