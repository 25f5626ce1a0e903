/* SPDX-License-Identifier: MIT */
/* See task.h. */
#include "tools/lb-announce/task.h"

#include <string.h>

#include "base/array.h"
#include "host/marked.h"

static int task_compare(const void *one, const void *other)
{
	uint8_t a[16], b[16];

	lb_addr_to_bytes(one, a);
	lb_addr_to_bytes(other, b);
	return memcmp(a, b, sizeof(a));
}

static void task_collect(void *task, const struct lb_addr *addr)
{
	struct lb_announce_task *t = task;

	t->err = t->err ?: LB_ARRAY_APPEND(t->addresses, t->count, *addr);
}

void lb_announce_task_read(struct lb_announce_task *t)
{
	size_t kept = 0;

	t->count = t->err = 0;
	t->err = lb_marked_each(LB_MARKED_ROUTES, t->options->table, task_collect, t) ?: t->err;
	if (t->count)
		qsort(t->addresses, t->count, sizeof(*t->addresses), task_compare);
	for (size_t i = 0; i < t->count; i++)
		if (!kept || !lb_addr_equal(&t->addresses[kept - 1], &t->addresses[i]))
			t->addresses[kept++] = t->addresses[i];
	t->count = kept;
}

bool lb_announce_task_has(const struct lb_announce_task *t, const struct lb_addr *addr)
{
	return t->count && bsearch(addr, t->addresses, t->count, sizeof(*addr), task_compare);
}
