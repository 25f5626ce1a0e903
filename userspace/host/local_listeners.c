/* SPDX-License-Identifier: MIT */
/* See local_listeners.h. */
#include "host/local_listeners.h"

#include <errno.h>
#include <stdlib.h>

#include "base/array.h"
#include "host/networks.h"
#include "host/prefix.h"

/* Of several claims to one prefix and port, the one with the lowest rank gets it. */
enum local_rank { LOCAL_EXACT, LOCAL_RESERVED, LOCAL_ANY };

struct search {
	const struct lb_own_listeners *rules;
	struct claim {
		struct lb_local_listener listener;
		enum local_rank rank;
	} * claims;
	size_t count;
	int err;
};

int lb_local_listeners_compare(const void *one, const void *other)
{
	const struct lb_local_listener *a = one, *b = other;

	if (a->key.bits != b->key.bits)
		return a->key.bits < b->key.bits ? 1 : -1;
	return memcmp(&a->key, &b->key, sizeof(a->key));
}

static int local_compare_claims(const void *one, const void *other)
{
	const struct claim *a = one, *b = other;
	int order = lb_local_listeners_compare(&a->listener, &b->listener);

	return order ? order : (int)a->rank - (int)b->rank;
}

static enum local_rank local_rank_of(const struct lb_own_listener *l)
{
	if (lb_addr_is_any(&l->addr))
		return LOCAL_ANY;
	/* The same link-local address may be on several links, so it is left to the daemon. */
	if (l->addr.sa.sa_family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&l->addr.in6.sin6_addr))
		return LOCAL_RESERVED;
	return l->rule == LB_OWN_LISTENER_RESERVED ? LOCAL_RESERVED : LOCAL_EXACT;
}

static void local_claim(struct search *s, const struct lb_own_listener *l,
			const struct lb_nat_prefix *route)
{
	struct claim c = {.rank = local_rank_of(l)};
	struct lb_nat_prefix p = {.bits = 128};

	if (c.rank == LOCAL_ANY)
		p = *route;
	else
		lb_addr_to_bytes(&l->addr, (uint8_t *)p.addr);
	if (!lb_prefix_covers(route, &p))
		return;
	c.listener.key = lb_nat_local_key_of(p.addr, p.bits, htons(lb_addr_port(&l->addr)));
	c.listener.value.rule = c.rank == LOCAL_RESERVED ? LB_NAT_LOCAL_NO_RULE : l->rule;
	c.listener.value.host_bits = 128 - p.bits;
	s->err =
		s->count == LB_NAT_LISTENERS_MAX ? -E2BIG : LB_ARRAY_APPEND(s->claims, s->count, c);
}

static void local_on_route(void *arg, const struct lb_scope *to)
{
	const bool ipv6 = to->family == AF_INET6;
	const struct lb_nat_prefix route = lb_prefix_of(ipv6, to->addr, to->bits);
	struct search *s = arg;

	/* IPv6 routes to mapped addresses are not for IPv4 packets. */
	if (lb_ip_is_mapped(route.addr) == ipv6)
		return;
	for (size_t i = 0; i < s->rules->count && !s->err; i++)
		if (s->rules->all[i].addr.sa.sa_family == to->family)
			local_claim(s, &s->rules->all[i], &route);
}

/* Keeps the first claim to each key. */
static int local_decide(struct search *s, struct lb_local_listeners *to)
{
	if (!s->count)
		return 0;
	to->all = calloc(s->count, sizeof(*to->all));
	if (!to->all)
		return -ENOMEM;
	qsort(s->claims, s->count, sizeof(*s->claims), local_compare_claims);
	for (const struct claim *c = s->claims; c < s->claims + s->count; c++)
		if (c == s->claims || lb_local_listeners_compare(&c->listener, &c[-1].listener))
			to->all[to->count++] = c->listener;
	return 0;
}

int lb_local_listeners_find(const struct lb_own_listeners *rules, struct lb_local_listeners *ret)
{
	struct search s = {.rules = rules};
	int err = rules->out_of_memory ? -ENOMEM : lb_host_each_local_route(local_on_route, &s);
	struct lb_local_listeners found = {.too_many = s.err == -E2BIG};

	if (!err && !found.too_many)
		err = s.err ? s.err : local_decide(&s, &found);
	free(s.claims);
	if (!err)
		*ret = found;
	return err;
}

void lb_local_listeners_free(struct lb_local_listeners *l)
{
	free(l->all);
	*l = (struct lb_local_listeners){};
}
