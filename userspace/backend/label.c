/* SPDX-License-Identifier: MIT */
/* See label.h. */
#include "backend/label.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/pool.h"
#include "base/server_addr.h"

struct lb_entry_name {
	struct lb_entry_name *next;
	char text[LB_BACKEND_NAME_BYTES];
};

/* Returns the entry's own copy of <name>. NULL: out of memory. */
static char *label_keep(struct lb_pool_entry *e, const char *name)
{
	struct lb_entry_name *n;

	for (n = e->names; n; n = n->next)
		if (!strcmp(n->text, name))
			return n->text;
	n = malloc(sizeof(*n));
	if (!n)
		return NULL;
	(void)snprintf(n->text, sizeof(n->text), "%s", name);
	n->next = e->names;
	e->names = n;
	return n->text;
}

int lb_entry_rename(struct lb_pool_entry *e, const char *name)
{
	char *kept = name ? label_keep(e, name) : NULL;

	if (name && !kept)
		return -ENOMEM;
	__atomic_store_n(&e->config.name, kept, __ATOMIC_RELEASE);
	return 0;
}

void lb_entry_free_names(struct lb_pool_entry *e)
{
	while (e->names) {
		struct lb_entry_name *next = e->names->next;

		free(e->names);
		e->names = next;
	}
}

const char *lb_entry_name(const struct lb_pool_entry *e)
{
	return __atomic_load_n(&e->config.name, __ATOMIC_ACQUIRE);
}

const char *lb_backend_name(const struct lb_backend *b)
{
	return __atomic_load_n(&b->config->name, __ATOMIC_ACQUIRE);
}

const char *lb_entry_describe(const struct lb_pool_entry *e, char buf[LB_BACKEND_NAME_MAX])
{
	const char *name = lb_entry_name(e);

	if (!name)
		return e->config.addr;
	(void)snprintf(buf, LB_BACKEND_NAME_MAX, "%s (%s)", name, e->config.addr);
	return buf;
}

const char *lb_backend_describe(const struct lb_backend *b, char buf[LB_BACKEND_NAME_MAX])
{
	const char *name = lb_backend_name(b);
	char addr[LB_ADDR_STR_MAX];

	lb_server_addr_format(&b->addr, addr);
	if (!name && !strcmp(addr, b->config->addr))
		return b->config->addr;
	(void)snprintf(buf, LB_BACKEND_NAME_MAX, "%s (%s)", name ? name : b->config->addr, addr);
	return buf;
}
