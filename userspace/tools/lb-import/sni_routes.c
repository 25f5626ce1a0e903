/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/sni_routes.h"

#include <ctype.h>
#include <string.h>

#include "config/schema/schema.h"
#include "tools/lb-import/remarks.h"

#define REGEX_BYTES_MAX 1024
#define REGEX_NAMES_MAX 64

static bool routes_is_ending(const char *name)
{
	return lb_word_after(name, "**");
}

static bool routes_is_beginning(const char *name)
{
	return name[0] != '*' && strchr(name, '*');
}

/* Whether every client that <name> matches also matches <pattern>. */
static bool routes_covers(const char *pattern, const char *name)
{
	size_t size = strlen(pattern), name_size = strlen(name);

	if (!strcmp(pattern, "*"))
		return true;
	if (routes_is_ending(pattern))
		return name_size >= size - 2 && !strcmp(name + name_size - (size - 2), pattern + 2);
	if (routes_is_beginning(pattern))
		return !strncmp(name, pattern, size - 2);
	return !strcmp(pattern, name);
}

static bool routes_has(const struct lb_array *list, const char *text)
{
	for (size_t i = 0; i < list->count; i++)
		if (!strcmp(list->at[i], text))
			return true;
	return false;
}

/* Returns false if <earlier> takes all clients of <name>. */
static bool routes_yield_to(struct lb_sni_route *earlier, const struct lb_stmt *s,
			    const char *target, const char *name)
{
	bool same_target = !strcmp(earlier->target, target);

	lb_job_spend(s->job, 8 * earlier->names.count);
	for (size_t i = 0; i < earlier->names.count; i++) {
		const char *other = earlier->names.at[i];

		if (routes_covers(other, name) && !earlier->alpn.count) {
			if (!same_target)
				lb_remark_note(
					s, "%s is left out: %s comes first and takes its clients",
					name, other);
			return false;
		}
		/* Among routes with the same name, the daemon takes the first that fits. */
		if (routes_covers(other, name) && !routes_has(&earlier->names, name))
			lb_job_push(s->job, &earlier->names, name);
		if (routes_is_beginning(other) && routes_is_ending(name) && !same_target)
			lb_remark_differs(s, "a name that matches both %s and %s now goes to %s",
					  other, name, target);
	}
	return true;
}

void lb_sni_routes_check_case(const struct lb_stmt *s, const char *name)
{
	if (strpbrk(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
		lb_remark_differs(s, "%.80s now matches in small letters too", name);
}

void lb_sni_routes_add(struct lb_array *routes, const struct lb_stmt *s, const char *target,
		       const char *name, struct lb_array alpn)
{
	char *lower = lb_job_print(s->job, "%s", name);
	struct lb_sni_route *route = NULL;

	for (char *c = lower; *c; c++)
		*c = (char)tolower((unsigned char)*c);
	for (size_t i = 0; i < routes->count; i++) {
		struct lb_sni_route *earlier = routes->at[i];

		if (!routes_yield_to(earlier, s, target, lower))
			return;
		if (earlier->alpn.at == alpn.at && !strcmp(earlier->target, target))
			route = earlier;
		else if (earlier->alpn.count && routes_has(&earlier->names, lower))
			route = NULL; /* the new name must stand behind this route */
	}
	if (!route) {
		route = lb_job_new(s->job, struct lb_sni_route);
		*route = (struct lb_sni_route){.from = s, .target = target, .alpn = alpn};
		lb_job_push(s->job, routes, route);
	}
	if (!routes_has(&route->names, lower))
		lb_job_push(s->job, &route->names, lower);
}

/* A regular expression without groups: a fixed text, with or without anchors or ".*" around it. */
static bool routes_of_simple(const struct lb_stmt *s, const char *regex, struct lb_array *names)
{
	struct lb_buffer text = {.job = s->job};
	bool open_start = *regex != '^', open_end;
	const char *at = regex + !open_start;

	if (lb_word_after(at, ".*") || lb_word_after(at, ".+")) {
		open_start = true;
		at += 2;
	}
	for (; *at && !lb_word_among(at, "$|.+|.+$|.*$") && strcmp(at, ".*"); at++) {
		if (*at == '.')
			lb_remark_note(s, "a dot without a backslash now matches only a dot");
		if (*at == '\\' && at[1] && strchr(".-", at[1]))
			at++;
		if (!isalnum((unsigned char)*at) && !strchr("._-", *at))
			return false;
		lb_buffer_add(&text, at, 1);
	}
	open_end = strcmp(at, "$");
	if (text.size ? open_start && open_end : !open_start && !open_end)
		return false;
	if (!text.size) {
		lb_remark_differs(s, "this pattern now also takes clients without a name");
		lb_job_push(s->job, names, "*");
		return true;
	}
	lb_job_push(s->job, names,
		    lb_job_print(s->job, "%s%s%s", open_start ? "**" : "", text.text,
				 open_end ? "**" : ""));
	return names->count <= REGEX_NAMES_MAX;
}

/* Writes out the first group, such as (www|mail) or (.*\.)?, once for each of its choices. */
bool lb_sni_routes_of_regex(const struct lb_stmt *s, const char *regex, struct lb_array *names)
{
	const char *open = strchr(regex, '('), *close = open ? strchr(open, ')') : NULL;
	const char *choice, *behind;
	int before;

	lb_job_spend(s->job, 64);
	if (strlen(regex) > REGEX_BYTES_MAX)
		return false;
	if (!close)
		return routes_of_simple(s, regex, names);
	before = (int)(open - regex);
	choice = lb_word_after(open, "(?:") ?: open + 1;
	behind = close + 1 + (close[1] == '?');
	if (memchr(choice, '(', (size_t)(close - choice)) || (*behind && strchr("*+{?", *behind)))
		return false;
	if (close[1] == '?' &&
	    !lb_sni_routes_of_regex(s, lb_job_print(s->job, "%.*s%s", before, regex, behind),
				    names))
		return false;
	/* In (^|\.)example\.org$, the first choice is the anchor. */
	for (size_t size; choice <= close; choice += size + 1) {
		size = strcspn(choice, "|)");
		if (!lb_sni_routes_of_regex(s,
					    lb_job_print(s->job, "%.*s%.*s%s", before, regex,
							 (int)size, choice, behind),
					    names))
			return false;
	}
	return true;
}

static size_t routes_most(const struct lb_schema_block *block, const char *key)
{
	return lb_schema_find(block, key)->items_max;
}

void lb_sni_routes_fit(struct lb_array *routes)
{
	size_t names_max = routes_most(lb_schema_find(&lb_schema_rule, "sni")->block, "names");
	size_t routes_max = routes_most(&lb_schema_rule, "sni") - 1; /* one is for the default */
	struct lb_array all = *routes;

	*routes = (struct lb_array){0};
	for (size_t i = 0; i < all.count; i++) {
		const struct lb_sni_route *route = all.at[i];
		struct lb_job *job = route->from->job;

		for (size_t first = 0; first < route->names.count; first += names_max) {
			size_t rest = route->names.count - first;
			struct lb_sni_route *part = lb_job_new(job, struct lb_sni_route);

			*part = *route;
			part->names.at += first;
			part->names.count = rest < names_max ? rest : names_max;
			if (routes->count < routes_max)
				lb_job_push(job, routes, part);
			else
				lb_remark_differs(
					route->from,
					"this route is left out: a rule has space for %zu",
					routes_max);
		}
	}
}

struct lb_node *lb_sni_routes_write(struct lb_node *rule, const struct lb_sni_route *route,
				    const char *name)
{
	struct lb_node *node = lb_node_map(rule, "sni[]");

	node->from = route->from;
	lb_output_name(node, name);
	for (size_t i = 0; i < route->names.count; i++)
		lb_node_text(node, "names[]", route->names.at[i]);
	for (size_t i = 0; i < route->alpn.count; i++)
		lb_node_text(node, "alpn[]", route->alpn.at[i]);
	return node;
}
