/* SPDX-License-Identifier: MIT */
/* See sni.h. One star stands for exactly one label, as in certificates (RFC 6125, 6.4.3). */
#include "tls/sni.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/cleanup.h"

struct route {
	const struct lb_rule *target;
	char **alpn; /* owned; none: the route accepts any protocol */
	size_t alpn_count;
};

/* The forms of names, and what is kept as their text. */
enum form {
	EXACT,     /* a.example.org */
	PARENT,    /* *.example.org: ".example.org" */
	ENDING,    /* **example.org: "example.org" */
	BEGINNING, /* mail.**: "mail." */
	ANY,       /* *: "" */
	FORMS
};

/* One of the names of a route. */
struct name {
	char *text; /* owned; in lower case, without stars */
	uint32_t route;
	enum form form;
};

struct lb_sni {
	struct route *routes;
	size_t routes_count;
	struct name *names; /* sorted by form, then by text, then by route */
	size_t names_count;
	size_t longest[FORMS]; /* text; bounds the search for endings and beginnings */
};

/* --- making ----------------------------------------------------------------------------------- */

static enum form sni_form_of(const char *text)
{
	if (text[0] != '*')
		return strchr(text, '*') ? BEGINNING : EXACT;
	if (!text[1])
		return ANY;
	return text[1] == '*' ? ENDING : PARENT;
}

static int sni_add_name(struct lb_sni *sni, const char *text, uint32_t route)
{
	const char *from = text + strspn(text, "*");
	enum form form = sni_form_of(text);
	size_t len = strcspn(from, "*");
	char *copy = strndup(from, len);

	if (!copy)
		return -ENOMEM;
	for (char *c = copy; *c; c++)
		*c = (char)tolower((unsigned char)*c);
	sni->names[sni->names_count++] = (struct name){.text = copy, .route = route, .form = form};
	sni->longest[form] = MAX(sni->longest[form], len);
	return 0;
}

static int sni_add_route(struct lb_sni *sni, const struct lb_sni_config *config,
			 const struct lb_rule *target)
{
	uint32_t number = (uint32_t)sni->routes_count++;
	struct route *route = &sni->routes[number];
	int err = 0;

	route->target = target;
	route->alpn = calloc(config->alpn_count + 1, sizeof(char *));
	if (!route->alpn)
		return -ENOMEM;
	for (; route->alpn_count < config->alpn_count; route->alpn_count++) {
		route->alpn[route->alpn_count] = strdup(config->alpn[route->alpn_count]);
		if (!route->alpn[route->alpn_count])
			return -ENOMEM;
	}
	for (size_t i = 0; i < config->names_count && !err; i++)
		err = sni_add_name(sni, config->names[i], number);
	return err;
}

static int sni_compare(const void *left, const void *right)
{
	const struct name *a = left, *b = right;
	int order = a->form != b->form ? (int)a->form - (int)b->form : strcmp(a->text, b->text);

	return order ? order : (a->route > b->route) - (a->route < b->route);
}

static size_t sni_count_names(const struct lb_rule_config *config)
{
	size_t n = 0;

	for (size_t i = 0; i < config->sni_count; i++)
		n += config->sni[i].names_count;
	return n;
}

int lb_sni_new(struct lb_sni **ret, const struct lb_rule_config *config,
	       const struct lb_rule *const *targets)
{
	LB_AUTO(lb_sni_free) struct lb_sni *sni = NULL;
	int err = 0;

	if (!config->sni_count) {
		*ret = NULL;
		return 0;
	}
	sni = calloc(1, sizeof(*sni));
	if (!sni)
		return -ENOMEM;
	sni->routes = calloc(config->sni_count, sizeof(*sni->routes));
	sni->names = calloc(sni_count_names(config) + 1, sizeof(*sni->names));
	if (!sni->routes || !sni->names)
		return -ENOMEM;
	for (size_t i = 0; i < config->sni_count && !err; i++)
		err = sni_add_route(sni, &config->sni[i], targets[i]);
	if (err)
		return err;
	qsort(sni->names, sni->names_count, sizeof(*sni->names), sni_compare);
	*ret = LB_TAKE_PTR(sni);
	return 0;
}

void lb_sni_free(struct lb_sni **ps)
{
	struct lb_sni *sni = *ps;

	if (!sni)
		return;
	*ps = NULL;
	for (size_t i = 0; i < sni->routes_count; i++) {
		for (size_t j = 0; j < sni->routes[i].alpn_count; j++)
			free(sni->routes[i].alpn[j]);
		free(sni->routes[i].alpn);
	}
	for (size_t i = 0; i < sni->names_count; i++)
		free(sni->names[i].text);
	free(sni->routes);
	free(sni->names);
	free(sni);
}

/* --- looking ---------------------------------------------------------------------------------- */

static bool sni_takes(const struct route *route, const struct lb_client_hello *hello)
{
	for (size_t i = 0; i < route->alpn_count; i++)
		if (lb_client_hello_offers(hello, route->alpn[i]))
			return true;
	return !route->alpn_count;
}

/* A name that is looked for: the first <len> bytes of <text>. */
struct wanted {
	enum form form;
	const char *text;
	size_t len;
};

static int sni_order(const struct name *name, const struct wanted *w)
{
	int order = name->form != w->form ? (int)name->form - (int)w->form
					  : strncmp(name->text, w->text, w->len);

	return order ? order : name->text[w->len] != '\0';
}

/* Returns the index of the first name that does not sort before <w>. */
static size_t sni_lower_bound(const struct lb_sni *sni, const struct wanted *w)
{
	size_t from = 0, to = sni->names_count;

	while (from < to) {
		size_t middle = from + (to - from) / 2;

		if (sni_order(&sni->names[middle], w) < 0)
			from = middle + 1;
		else
			to = middle;
	}
	return from;
}

static const struct lb_rule *sni_look(const struct lb_sni *sni, struct wanted w,
				      const struct lb_client_hello *hello)
{
	for (size_t i = sni_lower_bound(sni, &w);
	     i < sni->names_count && !sni_order(&sni->names[i], &w); i++) {
		const struct route *route = &sni->routes[sni->names[i].route];

		if (sni_takes(route, hello))
			return route->target;
	}
	return NULL;
}

const struct lb_rule *lb_sni_find(const struct lb_sni *sni, const struct lb_client_hello *hello)
{
	const char *name = hello->name, *parent = strchr(name, '.');
	size_t len = strlen(name);
	const struct lb_rule *found = sni_look(sni, (struct wanted){EXACT, name, len}, hello);

	if (!found && parent && parent != name)
		found = sni_look(sni, (struct wanted){PARENT, parent, strlen(parent)}, hello);
	for (size_t n = MIN(len, sni->longest[ENDING]); n && !found; n--)
		found = sni_look(sni, (struct wanted){ENDING, name + len - n, n}, hello);
	for (size_t n = MIN(len, sni->longest[BEGINNING]); n && !found; n--)
		found = sni_look(sni, (struct wanted){BEGINNING, name, n}, hello);
	return found ? found : sni_look(sni, (struct wanted){ANY, "", 0}, hello);
}
