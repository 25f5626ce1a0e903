/* SPDX-License-Identifier: MIT */
/* See sni.h. One star stands for exactly one label, as in certificates (RFC 6125, 6.4.3). */
#include "tls/sni.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/array.h"

/* The forms of names, and what is kept as their text. */
enum form {
	EXACT,     /* a.example.org */
	PARENT,    /* *.example.org: ".example.org" */
	ENDING,    /* **example.org: "example.org" */
	BEGINNING, /* mail.**: "mail." */
	PART,      /* **mail**: "mail" */
	SOME,      /* **: "" */
	ANY,       /* *: "" */
	FORMS
};

/* A pattern. */
struct name {
	char *text; /* owned; in lower case, without stars */
	uint32_t number;
	enum form form;
};

struct lb_sni {
	struct name *names; /* sorted by form, then by text, then by number */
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
	if (text[1] != '*')
		return PARENT;
	if (!text[2])
		return SOME;
	return strchr(text + 2, '*') ? PART : ENDING;
}

int lb_sni_new(struct lb_sni **ret)
{
	*ret = calloc(1, sizeof(**ret));
	return *ret ? 0 : -ENOMEM;
}

int lb_sni_add(struct lb_sni *sni, const char *pattern, uint32_t number)
{
	const char *from = pattern + strspn(pattern, "*");
	enum form form = sni_form_of(pattern);
	size_t len = strcspn(from, "*");
	char *copy = LB_ARRAY_GROW(sni->names, sni->names_count) ? NULL : strndup(from, len);

	if (!copy)
		return -ENOMEM;
	for (char *c = copy; *c; c++)
		*c = (char)tolower((unsigned char)*c);
	sni->names[sni->names_count++] =
		(struct name){.text = copy, .number = number, .form = form};
	sni->longest[form] = MAX(sni->longest[form], len);
	return 0;
}

static int sni_compare(const void *left, const void *right)
{
	const struct name *a = left, *b = right;
	int order = a->form != b->form ? (int)a->form - (int)b->form : strcmp(a->text, b->text);

	return order ? order : (a->number > b->number) - (a->number < b->number);
}

void lb_sni_sort(struct lb_sni *sni)
{
	if (sni->names_count)
		qsort(sni->names, sni->names_count, sizeof(*sni->names), sni_compare);
}

void lb_sni_free(struct lb_sni **ps)
{
	struct lb_sni *sni = *ps;

	if (!sni)
		return;
	*ps = NULL;
	for (size_t i = 0; i < sni->names_count; i++)
		free(sni->names[i].text);
	free(sni->names);
	free(sni);
}

/* --- looking ---------------------------------------------------------------------------------- */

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

static bool sni_look(const struct lb_sni *sni, struct wanted w, lb_sni_fn fn, void *arg)
{
	for (size_t i = sni_lower_bound(sni, &w);
	     i < sni->names_count && !sni_order(&sni->names[i], &w); i++)
		if (fn(arg, sni->names[i].number))
			return true;
	return false;
}

/* No order helps to find parts of a name, so each such pattern is tried. */
static bool sni_look_within(const struct lb_sni *sni, const char *name, lb_sni_fn fn, void *arg)
{
	for (size_t i = sni_lower_bound(sni, &(struct wanted){PART, "", 0});
	     i < sni->names_count && sni->names[i].form == PART; i++)
		if (strstr(name, sni->names[i].text) && fn(arg, sni->names[i].number))
			return true;
	return false;
}

void lb_sni_find(const struct lb_sni *sni, const char *name, lb_sni_fn fn, void *arg)
{
	const char *parent = strchr(name, '.');
	size_t len = strlen(name);
	bool found = sni_look(sni, (struct wanted){EXACT, name, len}, fn, arg);

	if (!found && parent && parent != name)
		found = sni_look(sni, (struct wanted){PARENT, parent, strlen(parent)}, fn, arg);
	for (size_t n = MIN(len, sni->longest[ENDING]); n && !found; n--)
		found = sni_look(sni, (struct wanted){ENDING, name + len - n, n}, fn, arg);
	for (size_t n = MIN(len, sni->longest[BEGINNING]); n && !found; n--)
		found = sni_look(sni, (struct wanted){BEGINNING, name, n}, fn, arg);
	if (!found && len)
		found = sni_look_within(sni, name, fn, arg) ||
			sni_look(sni, (struct wanted){SOME, "", 0}, fn, arg);
	if (!found)
		(void)sni_look(sni, (struct wanted){ANY, "", 0}, fn, arg);
}
