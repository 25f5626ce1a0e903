/* SPDX-License-Identifier: MIT */
/* See vrrp_plan.h. The plan must not depend on which addresses keepalived has added already. */
#include "daemon/vrrp_plan.h"

#include <string.h>

#include "base/array.h"
#include "host/assignments.h"
#include "host/default_route.h"
#include "host/netlink.h"
#include "host/networks.h"

#define IDS 255u

/* The search for the smallest of this host's networks that has <addr>. */
struct search {
	const struct lb_vrrp_plan *plan;
	const struct lb_addr *addr;
	uint32_t ifindex; /* 0: none has been found */
	uint8_t bits;
};

static void plan_complain(const struct lb_vrrp_address *a, enum lb_config_severity severity,
			  const char *text, struct lb_config_notices *notices)
{
	char host[LB_ADDR_STR_MAX];

	lb_config_notices_add(notices, severity, 0, 0,
			      a->home ? "cluster.members" : "cluster.addresses", "%s %s",
			      lb_addr_format_host(&a->addr, host), text);
}

static int plan_add(struct lb_vrrp_plan *plan, const struct lb_addr *all, size_t count,
		    const struct lb_member_config *home)
{
	int err = 0;

	for (size_t i = 0; i < count && !err; i++) {
		const struct lb_vrrp_address a = {.addr = all[i], .home = home};

		err = LB_ARRAY_APPEND(plan->all, plan->count, a);
	}
	return err;
}

/* --- interfaces ------------------------------------------------------------------------------- */

static int plan_name_interface(uint32_t ifindex, char name[IF_NAMESIZE],
			       struct lb_config_notices *notices)
{
	if (!if_indextoname(ifindex, name))
		return -errno;
	if (!lb_netlink_is_plain_name(name))
		lb_config_notices_add(
			notices, LB_CONFIG_ERROR, 0, 0, NULL,
			"keepalived's file cannot name the interface %s; rename it with "
			"letters, digits, '.', '_' and '-'",
			name);
	return 0;
}

static void plan_on_assignment(void *search, const struct lb_assignment *a)
{
	struct search *s = search;

	if (!lb_network_has(&a->network, s->addr) || (s->ifindex && a->network.bits <= s->bits))
		return;
	for (size_t i = 0; i < s->plan->count; i++)
		if (lb_addr_equal(&s->plan->all[i].addr, &a->addr))
			return;
	s->ifindex = a->ifindex;
	s->bits = a->network.bits;
}

static int plan_find_interface(const struct lb_vrrp_plan *plan, struct lb_vrrp_address *a,
			       struct lb_config_notices *notices)
{
	struct search s = {.plan = plan, .addr = &a->addr};
	const int err = lb_host_each_assignment(plan_on_assignment, &s);

	if (err || s.ifindex)
		return err ?: plan_name_interface(s.ifindex, a->interface, notices);
	/* Without sources, keepalived would have nothing to do with the address. */
	if (a->home || !plan->all[plan->count - 1].home)
		plan_complain(a, LB_CONFIG_ERROR,
			      "is in no network of this host, so VRRP cannot move it", notices);
	else
		plan_complain(
			a, LB_CONFIG_WARNING,
			"is in no network of this host, so VRRP does not move it; announce it "
			"with BGP",
			notices);
	return 0;
}

/* Takes the router at the first shared address that has one. */
static int plan_find_router(struct lb_vrrp_plan *plan, struct lb_config_notices *notices)
{
	for (size_t i = 0; i < plan->count && !plan->all[i].home; i++) {
		const struct lb_vrrp_address *a = &plan->all[i];
		const struct lb_default_route route =
			lb_host_default_route((uint8_t)a->addr.sa.sa_family,
					      *a->interface ? if_nametoindex(a->interface) : 0);

		if (!route.ifindex)
			continue;
		plan->router = route.router;
		return plan_name_interface(route.ifindex, plan->router_interface, notices);
	}
	return 0;
}

/* --- ids of virtual routers ------------------------------------------------------------------- */

static bool plan_is_id_taken(const struct lb_vrrp_plan *plan, const struct lb_vrrp_address *a)
{
	for (const struct lb_vrrp_address *other = plan->all; other < a; other++)
		if (other->id == a->id && other->addr.sa.sa_family == a->addr.sa.sa_family &&
		    !strcmp(other->interface, a->interface))
			return true;
	return false;
}

/* The id is the last byte of the address, so that other clusters in a /24 network get other ids. */
static void plan_choose_id(const struct lb_vrrp_plan *plan, struct lb_vrrp_address *a,
			   struct lb_config_notices *notices)
{
	uint8_t bytes[16];

	lb_addr_to_bytes(&a->addr, bytes);
	a->id = bytes[15] ?: IDS;
	for (unsigned int i = 0; i < IDS; i++, a->id = a->id % IDS + 1)
		if (!plan_is_id_taken(plan, a))
			return;
	plan_complain(a, LB_CONFIG_ERROR, "is one too many: VRRP has 255 ids in a network",
		      notices);
}

/* --- the plan --------------------------------------------------------------------------------- */

int lb_vrrp_plan_make(struct lb_vrrp_plan *plan, const struct lb_cluster_config *cluster,
		      struct lb_config_notices *notices)
{
	int err = plan_add(plan, cluster->addresses, cluster->addresses_count, NULL);

	for (size_t i = 0; i < cluster->members_count && !err; i++) {
		const struct lb_member_config *m = &cluster->members[i];

		err = plan_add(plan, m->source, m->source_count, m);
	}
	for (size_t i = 0; i < plan->count && !err; i++) {
		err = plan_find_interface(plan, &plan->all[i], notices);
		if (*plan->all[i].interface)
			plan_choose_id(plan, &plan->all[i], notices);
	}
	err = err ?: plan_find_router(plan, notices);
	return err ?: notices->out_of_memory ? -ENOMEM : notices->errors ? -EINVAL : 0;
}

void lb_vrrp_plan_fini(struct lb_vrrp_plan *plan)
{
	free(plan->all);
}
