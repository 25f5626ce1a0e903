/* SPDX-License-Identifier: MIT */
/*
 * See addresses.h. The index is sorted by family, port and host. So addresses that may conflict are
 * next to each other. The one that stands for all addresses comes first.
 */
#include "service/addresses.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/array.h"
#include "config/listen.h"

static int addresses_by_port(const struct lb_addr *a, const struct lb_addr *b)
{
	int order = (int)a->sa.sa_family - (int)b->sa.sa_family;

	return order ? order : (int)lb_addr_port(a) - (int)lb_addr_port(b);
}

/* Addresses that differ only in their scope count as equal. */
static int addresses_by_host(const struct lb_addr *a, const struct lb_addr *b)
{
	int order = addresses_by_port(a, b) ?: (int)lb_addr_is_any(b) - (int)lb_addr_is_any(a);

	if (order)
		return order;
	if (a->sa.sa_family == AF_INET)
		return memcmp(&a->in4.sin_addr, &b->in4.sin_addr, sizeof(a->in4.sin_addr));
	return memcmp(&a->in6.sin6_addr, &b->in6.sin6_addr, sizeof(a->in6.sin6_addr));
}

static int addresses_compare(const void *a, const void *b)
{
	return addresses_by_host(((const struct lb_address *)a)->addr,
				 ((const struct lb_address *)b)->addr);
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

/* Returns the first index whose address is not less than <addr> in this <order>. */
static size_t addresses_first(const struct lb_addresses *a, const struct lb_addr *addr,
			      int (*order)(const struct lb_addr *, const struct lb_addr *))
{
	size_t from = 0, to = a->count;

	while (from < to) {
		size_t middle = from + (to - from) / 2;

		if (order(a->all[middle].addr, addr) < 0)
			from = middle + 1;
		else
			to = middle;
	}
	return from;
}

const struct lb_address *lb_addresses_entry_of(const struct lb_addresses *a,
					       const struct lb_addr *addr)
{
	for (size_t i = addresses_first(a, addr, addresses_by_host);
	     i < a->count && !addresses_by_host(a->all[i].addr, addr); i++)
		if (lb_addr_equal(a->all[i].addr, addr))
			return &a->all[i];
	return NULL;
}

const struct lb_rule *lb_addresses_find(const struct lb_addresses *a, const struct lb_addr *addr)
{
	const struct lb_address *entry = lb_addresses_entry_of(a, addr);

	return entry ? entry->rule : NULL;
}

bool lb_addresses_conflict(const struct lb_addresses *a, const struct lb_addr *addr)
{
	size_t first = addresses_first(a, addr, addresses_by_port);

	if (first == a->count || addresses_by_port(a->all[first].addr, addr))
		return false;
	return lb_addr_is_any(a->all[first].addr) || lb_addr_is_any(addr) ||
	       lb_addresses_entry_of(a, addr);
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
