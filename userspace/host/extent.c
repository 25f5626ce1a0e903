/* SPDX-License-Identifier: MIT */
/* See extent.h. */
#include "host/extent.h"

#include <string.h>

#include "host/obstacles.h"
#include "host/prefix.h"
#include "host/route_message.h"

/* A host that speaks BGP may have a million. */
#define ROUTES_MAX 32768u

struct reading {
	enum lb_extent *extents;
	const struct lb_netlink_iface *ifaces;
	size_t count, routes;
};

bool lb_iface_is_pair(const struct lb_netlink_iface *i)
{
	return !strcmp(i->kind, "veth") || !strcmp(i->kind, "netkit");
}

static enum lb_extent extent_of(const struct lb_route_message *m, size_t hop)
{
	const bool ipv6 = m->to.family == AF_INET6;
	const struct lb_nat_prefix to = lb_prefix_of(ipv6, m->to.addr, m->to.bits);

	if (m->hops[hop].gateway.family)
		return LB_EXTENT_ROUTER;
	/* Every interface has routes to link-local and multicast addresses of IPv6. */
	if (ipv6 && lb_obstacles_of_peers(&to))
		return LB_EXTENT_UNKNOWN;
	return m->to.bits == (ipv6 ? 128 : 32) ? LB_EXTENT_HOSTS : LB_EXTENT_SUBNET;
}

static bool extent_on_route(void *arg, const struct lb_route_message *m)
{
	struct reading *r = arg;

	for (size_t hop = 0; m->header.rtm_type == RTN_UNICAST && hop < m->hops_count; hop++) {
		const enum lb_extent extent = extent_of(m, hop);

		for (size_t i = 0; i < r->count; i++)
			if (r->ifaces[i].ifindex == m->hops[hop].ifindex && r->extents[i] < extent)
				r->extents[i] = extent;
	}
	return ++r->routes < ROUTES_MAX;
}

static void extent_forget(void *arg)
{
	struct reading *r = arg;

	memset(r->extents, 0, r->count * sizeof(*r->extents));
	r->routes = 0;
}

void lb_extents_read(enum lb_extent *ret, const struct lb_netlink_iface *ifaces, size_t count)
{
	struct reading r = {ret, ifaces, count};
	bool needed = false;

	extent_forget(&r);
	for (size_t i = 0; i < count; i++)
		needed |= lb_iface_is_pair(&ifaces[i]);
	if (needed && (lb_route_message_dump(0, extent_on_route, extent_forget, &r) ||
		       r.routes >= ROUTES_MAX))
		extent_forget(&r);
}
