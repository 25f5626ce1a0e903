/* SPDX-License-Identifier: MIT */
/*
 * See picks.h. The first gap that is large enough is taken: there are few ranges, one for a rule.
 */
#include "kernel/nat/picks.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/array.h"

static void ranges_forget_free(struct lb_nat_ranges *p, uint64_t now_ms)
{
	size_t kept = 0;

	for (size_t i = 0; i < p->count; i++)
		if (!p->all[i].free_ms || p->all[i].free_ms > now_ms)
			p->all[kept++] = p->all[i];
	p->count = kept;
}

int lb_nat_ranges_take(struct lb_nat_ranges *p, uint32_t count, uint32_t room, uint64_t now_ms,
		       uint32_t *at)
{
	uint32_t begin = 0;
	size_t i = 0;

	ranges_forget_free(p, now_ms);
	while (i < p->count && p->all[i].at - begin < count) {
		begin = p->all[i].at + p->all[i].count;
		i++;
	}
	if (count > room || begin > room - count)
		return -ENOSPC;
	if (LB_ARRAY_GROW(p->all, p->count))
		return -ENOMEM;
	memmove(&p->all[i + 1], &p->all[i], (p->count - i) * sizeof(*p->all));
	p->all[i] = (struct lb_nat_range){.at = begin, .count = count};
	p->count++;
	*at = begin;
	return 0;
}

void lb_nat_ranges_release(struct lb_nat_ranges *p, uint32_t at, uint64_t free_ms)
{
	for (size_t i = 0; i < p->count; i++)
		if (p->all[i].at == at && !p->all[i].free_ms)
			p->all[i].free_ms = free_ms;
}

void lb_nat_ranges_fini(struct lb_nat_ranges *p)
{
	free(p->all);
	*p = (struct lb_nat_ranges){};
}
