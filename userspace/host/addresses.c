/* SPDX-License-Identifier: MIT */
/* See addresses.h. */
#include "host/addresses.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "host/netlink.h"

#define NO_RULE UINT32_MAX

static int listeners_by_address(const void *a, const void *b)
{
	const struct lb_addr *x = &((const struct lb_own_listener *)a)->addr;
	const struct lb_addr *y = &((const struct lb_own_listener *)b)->addr;
	int order = (int)x->sa.sa_family - y->sa.sa_family;

	if (order)
		return order;
	if (x->sa.sa_family == AF_INET6)
		order = memcmp(&x->in6.sin6_addr, &y->in6.sin6_addr, sizeof(x->in6.sin6_addr));
	else
		order = memcmp(&x->in4.sin_addr, &y->in4.sin_addr, sizeof(x->in4.sin_addr));
	return order ? order : (int)lb_addr_port(x) - lb_addr_port(y);
}

static void listeners_add(struct lb_own_listeners *l, const struct lb_addr *addr, uint16_t port,
			  uint32_t rule)
{
	if (LB_ARRAY_GROW(l->all, l->count)) {
		l->out_of_memory = true;
		return;
	}
	l->all[l->count] = (struct lb_own_listener){.rule = rule};
	l->all[l->count].addr.sa.sa_family = addr->sa.sa_family;
	if (addr->sa.sa_family == AF_INET6)
		l->all[l->count].addr.in6.sin6_addr = addr->in6.sin6_addr;
	else
		l->all[l->count].addr.in4.sin_addr = addr->in4.sin_addr;
	lb_addr_set_port(&l->all[l->count].addr, port);
	l->count++;
}

void lb_own_listeners_add(struct lb_own_listeners *l, const struct lb_addr *addr, uint32_t rule)
{
	listeners_add(l, addr, lb_addr_port(addr), rule);
}

void lb_own_listeners_reserve(struct lb_own_listeners *l, const struct lb_addr *addr)
{
	if (!lb_addr_is_any(addr))
		lb_own_listeners_add(l, addr, LB_OWN_LISTENER_RESERVED);
}

void lb_own_listeners_join(struct lb_own_listeners *l, const struct lb_own_listeners *other)
{
	l->out_of_memory = l->out_of_memory || other->out_of_memory;
	for (size_t i = 0; i < other->count; i++)
		lb_own_listeners_add(l, &other->all[i].addr, other->all[i].rule);
}

void lb_own_listeners_free(struct lb_own_listeners *l)
{
	free(l->all);
	*l = (struct lb_own_listeners){};
}

/* Link-local addresses are left to the daemon, because the same one may be on several links. */
static bool listeners_is_link_local(const struct lb_addr *a)
{
	return a->sa.sa_family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&a->in6.sin6_addr);
}

struct search {
	const struct lb_own_listeners *rules;
	struct lb_own_listeners found; /* <rule> is an index of rules->all until the end */
};

/* Of several claims to one address, the one with the lowest rank gets it. */
static int listeners_rank(const struct lb_own_listener *claim)
{
	return lb_addr_is_any(&claim->addr) ? 2 : claim->rule == LB_OWN_LISTENER_RESERVED;
}

/*
 * Leaves one entry for each address of the sorted s->found, and none for a reserved one. Several
 * rules may claim an address, and one that is on two interfaces is reported twice.
 */
static void listeners_decide(struct search *s)
{
	struct lb_own_listener *all = s->found.all;
	size_t kept = 0, end;

	for (size_t i = 0; i < s->found.count; i = end) {
		const struct lb_own_listener *best = &s->rules->all[all[i].rule];

		for (end = i + 1; end < s->found.count && !listeners_by_address(all + i, all + end);
		     end++)
			if (listeners_rank(&s->rules->all[all[end].rule]) < listeners_rank(best))
				best = &s->rules->all[all[end].rule];
		if (best->rule == LB_OWN_LISTENER_RESERVED)
			continue;
		all[kept].addr = all[i].addr;
		all[kept++].rule = best->rule;
	}
	s->found.count = kept;
}

static void listeners_sort(struct lb_own_listeners *l)
{
	if (l->count)
		qsort(l->all, l->count, sizeof(*l->all), listeners_by_address);
}

static void listeners_on_own_address(void *own, const struct lb_addr *addr)
{
	if (!listeners_is_link_local(addr))
		listeners_add(own, addr, 0, NO_RULE);
}

/* Adds what entry <index> of the rules claims of <own>, the host's sorted addresses with port 0. */
static void listeners_claim(struct search *s, const struct lb_own_listeners *own, uint32_t index)
{
	struct lb_own_listener host = s->rules->all[index];
	const uint16_t port = lb_addr_port(&host.addr);

	lb_addr_set_port(&host.addr, 0);
	if (lb_addr_is_any(&host.addr)) {
		for (size_t i = 0; i < own->count; i++)
			if (own->all[i].addr.sa.sa_family == host.addr.sa.sa_family)
				listeners_add(&s->found, &own->all[i].addr, port, index);
	} else if (bsearch(&host, own->all, own->count, sizeof(host), listeners_by_address)) {
		listeners_add(&s->found, &host.addr, port, index);
	}
}

int lb_own_listeners_find(const struct lb_own_listeners *rules, struct lb_own_listeners *ret)
{
	LB_AUTO(lb_own_listeners_free) struct lb_own_listeners own = {};
	struct search s = {.rules = rules};
	int err = lb_netlink_addresses(listeners_on_own_address, &own);

	listeners_sort(&own);
	for (uint32_t i = 0; i < rules->count && own.count; i++)
		listeners_claim(&s, &own, i);
	if (!err && (rules->out_of_memory || own.out_of_memory || s.found.out_of_memory))
		err = -ENOMEM;
	if (err) {
		lb_own_listeners_free(&s.found);
		return err;
	}
	listeners_sort(&s.found);
	listeners_decide(&s);
	*ret = s.found;
	return 0;
}

/* Both lists are sorted. */
static int listeners_change(const struct lb_own_listeners *from, const struct lb_own_listeners *to,
			    const struct lb_own_listeners_ops *ops)
{
	size_t i = 0, j = 0;
	int err = 0;

	while (i < from->count || j < to->count) {
		int order = i == from->count ? 1
			    : j == to->count ? -1
					     : listeners_by_address(&from->all[i], &to->all[j]);

		if (order < 0) {
			ops->unlisten(ops->arg, &from->all[i++].addr);
			continue;
		}
		if (order > 0 || from->all[i].rule != to->all[j].rule) {
			int one = ops->listen(ops->arg, &to->all[j].addr, to->all[j].rule);

			/*
			 * The address must not stay with its former rule. With NO_RULE the next
			 * update differs, and tries again.
			 */
			if (one && !order)
				ops->unlisten(ops->arg, &to->all[j].addr);
			if (one)
				to->all[j].rule = NO_RULE;
			err = err ? err : one;
		}
		i += !order;
		j++;
	}
	return err;
}

int lb_own_listeners_follow(struct lb_own_listeners *now, const struct lb_own_listeners *rules,
			    const struct lb_own_listeners_ops *ops)
{
	struct lb_own_listeners found;
	int err = lb_own_listeners_find(rules, &found);

	if (err)
		return err;
	err = listeners_change(now, &found, ops);
	lb_own_listeners_free(now);
	*now = found;
	return err;
}
