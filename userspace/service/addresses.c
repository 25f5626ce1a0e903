/* SPDX-License-Identifier: MIT */
/*
 * See addresses.h. The index is sorted by family, then by port. So addresses that may conflict are
 * next to each other. The one that stands for all addresses comes first.
 */
#include "service/addresses.h"

#include <errno.h>
#include <stdlib.h>

#include "base/array.h"
#include "config/listen.h"

static int addresses_by_port(const struct lb_addr *a, const struct lb_addr *b)
{
	int order = (int)a->sa.sa_family - (int)b->sa.sa_family;

	return order ? order : (int)lb_addr_port(a) - (int)lb_addr_port(b);
}

static int addresses_compare(const void *a, const void *b)
{
	const struct lb_addr *x = ((const struct lb_address *)a)->addr;
	const struct lb_addr *y = ((const struct lb_address *)b)->addr;

	return addresses_by_port(x, y) ?: (int)lb_addr_is_any(y) - (int)lb_addr_is_any(x);
}

int lb_addresses_add(struct lb_addresses *a, const struct lb_rule_config *config,
		     const struct lb_rule *rule)
{
	for (size_t i = 0; i < config->addresses_count; i++) {
		if (LB_ARRAY_GROW(a->all, a->count))
			return -ENOMEM;
		a->all[a->count++] = (struct lb_address){&config->addresses[i], rule, config};
	}
	for (size_t i = 0; i < config->listen_on_count; i++)
		if (lb_config_listen_is_wide(config, i) &&
		    LB_ARRAY_APPEND(a->wide, a->wide_count, config->listen_on[i]))
			return -ENOMEM;
	return 0;
}

void lb_addresses_sort(struct lb_addresses *a)
{
	if (a->count)
		qsort(a->all, a->count, sizeof(*a->all), addresses_compare);
}

/* Returns the first index whose family and port are not less than those of <addr>. */
static size_t addresses_first(const struct lb_addresses *a, const struct lb_addr *addr)
{
	size_t from = 0, to = a->count;

	while (from < to) {
		size_t middle = from + (to - from) / 2;

		if (addresses_by_port(a->all[middle].addr, addr) < 0)
			from = middle + 1;
		else
			to = middle;
	}
	return from;
}

const struct lb_rule *lb_addresses_find(const struct lb_addresses *a, const struct lb_addr *addr)
{
	for (size_t i = addresses_first(a, addr);
	     i < a->count && !addresses_by_port(a->all[i].addr, addr); i++)
		if (lb_addr_equal(a->all[i].addr, addr))
			return a->all[i].rule;
	return NULL;
}

bool lb_addresses_conflict(const struct lb_addresses *a, const struct lb_addr *addr)
{
	for (size_t i = addresses_first(a, addr);
	     i < a->count && !addresses_by_port(a->all[i].addr, addr); i++)
		if (lb_addr_is_any(a->all[i].addr) || lb_addr_is_any(addr) ||
		    lb_addr_equal(a->all[i].addr, addr))
			return true;
	return false;
}

bool lb_addresses_cover(const struct lb_addresses *a, const struct lb_addr *addr)
{
	for (size_t i = 0; i < a->wide_count; i++)
		if (lb_config_listen_has(&a->wide[i], addr))
			return true;
	return lb_addresses_conflict(a, addr);
}

void lb_addresses_free(struct lb_addresses *a)
{
	free(a->wide);
	free(a->all);
	*a = (struct lb_addresses){0};
}
