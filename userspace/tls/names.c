/* SPDX-License-Identifier: MIT */
/* See names.h. A wildcard stands for exactly one label (RFC 6125, 6.4.3). */
#include "tls/names.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/array.h"

size_t lb_tls_name_length(const char *name)
{
	size_t len = strlen(name);

	return len > 1 && name[len - 1] == '.' ? len - 1 : len;
}

int lb_tls_names_add(struct lb_tls_names *n, const char *name, uint32_t certificate, int key_type)
{
	const char *from = name[0] == '*' && name[1] == '.' ? name + 1 : name;
	char *text;

	/* A name with a star elsewhere matches no server name. */
	if (!*from || (strchr(from, '*') && strcmp(name, LB_TLS_NAME_DEFAULT) != 0))
		return -EINVAL;
	if (LB_ARRAY_GROW(n->items, n->count))
		return -ENOMEM;
	text = strndup(from, lb_tls_name_length(from));
	if (!text)
		return -ENOMEM;
	for (char *c = text; *c; c++)
		*c = (char)tolower((unsigned char)*c);
	n->items[n->count++] = (struct lb_tls_name){text, certificate, key_type};
	return 0;
}

static int names_compare(const void *left, const void *right)
{
	const struct lb_tls_name *a = left, *b = right;
	int order = strcmp(a->text, b->text);

	if (order)
		return order;
	if (a->key_type != b->key_type)
		return a->key_type < b->key_type ? -1 : 1;
	return a->certificate < b->certificate ? -1 : a->certificate > b->certificate;
}

void lb_tls_names_sort(struct lb_tls_names *n)
{
	size_t kept = 0;

	if (n->count)
		qsort(n->items, n->count, sizeof(*n->items), names_compare);
	for (size_t i = 0; i < n->count; i++) {
		/* Keep only the first certificate of each name and type. */
		if (kept && n->items[kept - 1].key_type == n->items[i].key_type &&
		    !strcmp(n->items[kept - 1].text, n->items[i].text))
			free(n->items[i].text);
		else
			n->items[kept++] = n->items[i];
	}
	n->count = kept;
}

/* A name that is looked for: the first <len> bytes of <text>. */
struct wanted {
	const char *text;
	size_t len;
};

static int names_compare_name(const void *key, const void *item)
{
	const struct wanted *wanted = key;
	const char *text = ((const struct lb_tls_name *)item)->text;
	int order = strncasecmp(wanted->text, text, wanted->len);

	return order ? order : -(text[wanted->len] != '\0');
}

static struct lb_tls_found names_look(const struct lb_tls_names *n, const char *text, size_t len)
{
	const struct wanted wanted = {text, len};
	const struct lb_tls_name *first = NULL, *last;

	if (n->count)
		first = bsearch(&wanted, n->items, n->count, sizeof(*n->items), names_compare_name);
	if (!first)
		return (struct lb_tls_found){0};
	last = first;
	while (first > n->items && !names_compare_name(&wanted, first - 1))
		first--;
	while (last + 1 < n->items + n->count && !names_compare_name(&wanted, last + 1))
		last++;
	return (struct lb_tls_found){first, (size_t)(last - first) + 1};
}

struct lb_tls_found lb_tls_names_exact(const struct lb_tls_names *n, const char *name)
{
	if (*name == '.' || *name == '*')
		return (struct lb_tls_found){0};
	return names_look(n, name, lb_tls_name_length(name));
}

struct lb_tls_found lb_tls_names_wildcard(const struct lb_tls_names *n, const char *name)
{
	size_t len = lb_tls_name_length(name);
	const char *parent = memchr(name, '.', len);

	if (!parent || parent == name)
		return (struct lb_tls_found){0};
	return names_look(n, parent, len - (size_t)(parent - name));
}

struct lb_tls_found lb_tls_names_default(const struct lb_tls_names *n)
{
	return names_look(n, LB_TLS_NAME_DEFAULT, strlen(LB_TLS_NAME_DEFAULT));
}

void lb_tls_names_fini(struct lb_tls_names *n)
{
	for (size_t i = 0; i < n->count; i++)
		free(n->items[i].text);
	free(n->items);
	*n = (struct lb_tls_names){0};
}
