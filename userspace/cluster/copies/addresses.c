/* SPDX-License-Identifier: MIT */
/* See addresses.h. */
#include "cluster/copies/addresses.h"

#include <string.h>

#include "base/array.h"
#include "config/shared.h"
#include "config/sni_routes.h"
#include "host/netlink.h"

static int ip_list_compare(const void *a, const void *b)
{
	return memcmp(a, b, sizeof(lb_mapped_ip));
}

static void ip_list_add(void *arg, const struct lb_addr *addr)
{
	struct lb_ip_list *list = arg;

	if (LB_ARRAY_GROW(list->all, list->count))
		list->out_of_memory = true;
	else
		lb_addr_to_bytes(addr, (uint8_t *)list->all[list->count++]);
}

/* Each host has the loopback addresses for itself. */
static void ip_list_add_all(struct lb_ip_list *list, const struct lb_addr *all, size_t count)
{
	for (size_t i = 0; i < count; i++)
		if (!lb_addr_is_loopback(&all[i]))
			ip_list_add(list, &all[i]);
}

/* Sorts <fresh> and moves it to <ret>, or frees it after an error. */
static int ip_list_finish(struct lb_ip_list *ret, struct lb_ip_list *fresh, int err)
{
	size_t kept = 0;

	if (err || fresh->out_of_memory) {
		lb_ip_list_fini(fresh);
		return err ?: -ENOMEM;
	}
	if (fresh->count)
		qsort(fresh->all, fresh->count, sizeof(*fresh->all), ip_list_compare);
	for (size_t i = 0; i < fresh->count; i++)
		if (!kept || ip_list_compare(fresh->all[kept - 1], fresh->all[i]))
			memmove(fresh->all[kept++], fresh->all[i], sizeof(*fresh->all));
	lb_ip_list_fini(ret);
	*ret = (struct lb_ip_list){fresh->all, kept};
	return 0;
}

int lb_ip_list_of_host(struct lb_ip_list *ret)
{
	struct lb_ip_list fresh = {};

	return ip_list_finish(ret, &fresh, lb_netlink_addresses(ip_list_add, &fresh));
}

int lb_ip_list_of_shared(struct lb_ip_list *ret, const struct lb_config *config)
{
	struct lb_ip_list fresh = {};

	ip_list_add_all(&fresh, config->cluster.addresses, config->cluster.addresses_count);
	return ip_list_finish(ret, &fresh, 0);
}

int lb_ip_list_of_sources(struct lb_ip_list *ret, const struct lb_config *config)
{
	struct lb_ip_list fresh = {};

	for (size_t i = 0; i < lb_config_all_count(config); i++) {
		const struct lb_rule_config *rule = lb_config_all_at(config, i);

		if (!lb_config_listens_at_shared(config, rule))
			continue;
		ip_list_add_all(&fresh, rule->source, rule->source_count);
		for (size_t j = 0; j < rule->backends_count; j++)
			ip_list_add_all(&fresh, rule->backends[j].source,
					rule->backends[j].source_count);
	}
	return ip_list_finish(ret, &fresh, 0);
}

bool lb_ip_list_has(const struct lb_ip_list *list, const lb_mapped_ip addr)
{
	return list->count &&
	       bsearch(addr, list->all, list->count, sizeof(*list->all), ip_list_compare);
}

void lb_ip_list_fini(struct lb_ip_list *list)
{
	free(list->all);
	*list = (struct lb_ip_list){};
}
