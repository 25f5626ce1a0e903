/* SPDX-License-Identifier: MIT */
/* See pool.h. */
#include "tools/lb-kube/pool.h"

#include "config/prefix.h"
#include "tools/lb-kube/object.h"

static bool pool_read_prefix(const char *text, struct lb_kube_range *r)
{
	struct lb_prefix prefix;
	unsigned int host_bits;

	if (lb_prefix_parse(text, &prefix) || lb_prefix_has_host_bits(text))
		return false;
	host_bits = (prefix.family == AF_INET ? 32 : 128) - prefix.bits;
	for (unsigned int bit = 0; bit < host_bits; bit++)
		r->last[15 - bit / 8] |= 1u << bit % 8;
	if (host_bits >= 8) {
		r->first[15]++;
		r->last[15]--;
	}
	return true;
}

bool lb_kube_pool_add(struct lb_kube_pool *p, const char *text)
{
	const int len = strcspn(text, "-/");
	LB_AUTO_FREE char *head = lb_kube_format("%.*s", len, text);
	const struct lb_addr first = lb_kube_ip(head);
	struct lb_addr last = text[len] == '-' ? lb_kube_ip(text + len + 1) : first;
	struct lb_kube_range r;

	lb_addr_to_bytes(&first, r.first);
	lb_addr_to_bytes(&last, r.last);
	if (text[len] == '/' && !pool_read_prefix(text, &r))
		return false;
	lb_addr_from_bytes(&last, r.last, 0);
	if (!lb_kube_is_routable(&first) || !lb_kube_is_routable(&last) ||
	    first.sa.sa_family != last.sa.sa_family || memcmp(r.first, r.last, 16) > 0 ||
	    p->count == LB_KUBE_POOL_RANGES_MAX)
		return false;
	p->ranges[p->count++] = r;
	return true;
}

bool lb_kube_pool_has(const struct lb_kube_pool *p, const struct lb_addr *addr)
{
	uint8_t bytes[16];

	lb_addr_to_bytes(addr, bytes);
	for (size_t i = 0; i < p->count; i++)
		if (memcmp(p->ranges[i].first, bytes, 16) <= 0 &&
		    memcmp(bytes, p->ranges[i].last, 16) <= 0)
			return lb_kube_is_routable(addr);
	return false;
}

/*
 * Moves <addr> on within <r>, or to its beginning if <addr> has no family. False: it is at the end.
 */
static bool pool_step(const struct lb_kube_range *r, struct lb_addr *addr)
{
	uint8_t bytes[16];

	lb_addr_to_bytes(addr, bytes);
	if (!memcmp(bytes, r->last, 16))
		return false;
	for (int i = 15; i >= 0; i--)
		if (++bytes[i])
			break;
	lb_addr_from_bytes(addr, addr->sa.sa_family ? bytes : r->first, 0);
	return true;
}

bool lb_kube_pool_next(const struct lb_kube_pool *p, int family, struct lb_kube_pool_cursor *at)
{
	for (; at->range < p->count; at->range++, at->addr.sa.sa_family = AF_UNSPEC)
		if (pool_step(&p->ranges[at->range], &at->addr) &&
		    lb_kube_family(&at->addr) == family && lb_kube_is_routable(&at->addr))
			return true;
	return false;
}
