/* SPDX-License-Identifier: MIT */
/* See grants.h. Messages must not name a Service of another namespace. */
#include "tools/lb-kube/grants.h"

#include "tools/lb-kube/claims.h"
#include "tools/lb-kube/endpoints.h"

#define HOSTS_MAX 32u /* of one family in a status */

#define grants_complain(s, ...) lb_kube_complain(s, LB_KUBE_STEP_GRANTS, __VA_ARGS__)

struct grants {
	struct lb_kube_store *store;
	struct lb_kube_claims claims;
	int rounds[LB_KUBE_FAMILIES];   /* how often the search has reached the end of the pool */
	struct lb_kube_endpoints hosts; /* the addresses of the members that are ready */
	struct lb_kube_endpoints excluded; /* the same for those that are to attract no clients */
	bool all_excluded;
	struct lb_port_set targets[2]; /* by `udp`: ports at which pods listen on those hosts */
	bool pools_differ;             /* between the members, as during an update */
};

static bool grants_is_available(const struct grants *g, const struct lb_kube_service *s,
				const struct lb_addr *addr, const struct lb_kube_port *port)
{
	const char *owner = lb_kube_claims_owner(&g->claims, addr, port);

	return owner ? !strcmp(owner, s->key)
		     : !lb_port_set_has(&g->targets[port->udp], port->number);
}

/* Returns the list `ports` for <addr>; NULL: it would be empty. */
static json_t *grants_ports(const struct grants *g, struct lb_kube_service *s,
			    const struct lb_addr *addr)
{
	json_auto_t *ports = json_array();

	for (size_t i = 0; i < s->ports_count; i++) {
		const struct lb_kube_port *p = &s->ports[i];
		const char *protocol = lb_kube_protocol(p->udp);

		if (grants_is_available(g, s, addr, p))
			json_array_append_new(ports, json_pack("{s:i,s:s}", "port", p->number,
							       "protocol", protocol));
		else
			grants_complain(s, "PortUnavailable", "%s has port %u/%s",
					lb_kube_claims_owner(&g->claims, addr, p)
						? "another Service"
						: "a pod with hostNetwork",
					p->number, protocol);
	}
	return json_array_size(ports) ? LB_TAKE_PTR(ports) : NULL;
}

/* With the default ipMode, kube-proxy would take the clients before the daemon sees them. */
static void grants_list(json_t *ingress, const struct lb_addr *addr, json_t *ports)
{
	json_array_append_new(ingress, json_pack("{s:s,s:s,s:O*}", "ip", LB_KUBE_HOST(addr),
						 "ipMode", "Proxy", "ports", ports));
}

/* --- addresses of the pool -------------------------------------------------------------------- */

/* Why <s> cannot have <addr>; NULL: it can. */
static const char *grants_obstacle(const struct grants *g, const struct lb_kube_service *s,
				   const struct lb_addr *addr)
{
	if (!lb_kube_pool_has(&g->store->options->pool, addr))
		return "it is not in the pool";
	if (!lb_kube_claims_admit(&g->claims, s, addr))
		return "it is in use elsewhere, without the same sharing key and traffic policy";
	return NULL;
}

/* The same for an address that it asks for. */
static const char *grants_obstacle_to_move(const struct grants *g, const struct lb_kube_service *s,
					   const struct lb_addr *addr)
{
	bool has_port = !s->ports_count;

	for (size_t i = 0; i < s->ports_count; i++)
		has_port |= grants_is_available(g, s, addr, &s->ports[i]);
	return grants_obstacle(g, s, addr)
		       ?: has_port ? NULL
				   : "another Service has the same ports there";
}

/* Finds the address of a Service with the same sharing key, at which <s> gets all its ports. */
static bool grants_find_shared(const struct grants *g, const struct lb_kube_service *s, int family,
			       struct lb_addr *ret)
{
	const json_t *holders;
	const char *text;

	json_object_foreach (g->claims.addresses, text, holders) {
		bool fits = *s->sharing_key && lb_kube_is(holders, "key", s->sharing_key);

		*ret = lb_kube_ip(fits ? text : NULL);
		for (size_t i = 0; i < s->ports_count && fits; i++)
			fits = grants_is_available(g, s, ret, &s->ports[i]);
		if (fits && lb_kube_family(ret) == family)
			return true;
	}
	return false;
}

/* The search goes round the pool, because clients may still know an address that was just freed. */
static bool grants_find_free(struct grants *g, int family, struct lb_addr *ret)
{
	struct lb_kube_pool_cursor *at = &g->store->given[family];

	for (; g->rounds[family] < 2; g->rounds[family]++, *at = (struct lb_kube_pool_cursor){0})
		while (lb_kube_pool_next(&g->store->options->pool, family, at))
			if (lb_kube_claims_is_free(&g->claims, &at->addr)) {
				*ret = at->addr;
				return true;
			}
	return false;
}

static bool grants_choose(struct grants *g, struct lb_kube_service *s, int family,
			  struct lb_addr *ret)
{
	const bool asks = s->requested[family].sa.sa_family;

	if (asks) {
		const char *obstacle = grants_obstacle_to_move(g, s, &s->requested[family]);

		*ret = s->requested[family];
		if (!obstacle)
			return true;
		grants_complain(s, "NoAddress", "%s is not available: %s", LB_KUBE_HOST(ret),
				obstacle);
	}
	*ret = lb_kube_claimed_address(s, family);
	if (!grants_obstacle(g, s, ret) && !lb_kube_claims_is_double(&g->claims, s, ret))
		return true;
	if (asks || !s->ports_count)
		return false;
	if (grants_find_shared(g, s, family, ret) || grants_find_free(g, family, ret))
		return true;
	grants_complain(s, "NoAddress", "the pool has no free IPv%d address", family ? 6 : 4);
	return false;
}

static void grants_from_pool(struct grants *g, struct lb_kube_service *s, int family,
			     json_t *ingress)
{
	struct lb_addr addr;

	if (grants_choose(g, s, family, &addr)) {
		json_auto_t *ports = grants_ports(g, s, &addr);

		grants_list(ingress, &addr, ports);
	}
}

/* --- addresses of the nodes ------------------------------------------------------------------- */

/* Returns whether it has listed an address. */
static bool grants_list_hosts(const struct grants *g, const struct lb_kube_endpoints *pods,
			      int family, json_t *ports, json_t *ingress)
{
	const size_t before = json_array_size(ingress);

	for (size_t i = 0; i < g->hosts.count && json_array_size(ingress) < before + HOSTS_MAX;
	     i++) {
		const struct lb_kube_endpoint *host = &g->hosts.all[i];

		if (lb_kube_family(&host->addr) == family &&
		    lb_kube_endpoints_attract(pods, host->node))
			grants_list(ingress, &host->addr, ports);
	}
	return json_array_size(ingress) > before;
}

/* If no host has a pod, all are listed, because an empty list would give up the ports. */
static void grants_from_hosts(struct grants *g, struct lb_kube_service *s, int family,
			      json_t *ingress)
{
	LB_AUTO(lb_kube_endpoints_free) struct lb_kube_endpoints pods = {0};
	json_auto_t *ports = grants_ports(g, s, NULL);

	if (s->local)
		pods = lb_kube_endpoints_of(g->store, s, NULL, family);
	if (ports && !grants_list_hosts(g, &pods, family, ports, ingress) &&
	    !grants_list_hosts(g, &(struct lb_kube_endpoints){0}, family, ports, ingress))
		grants_complain(s, "NoAddress", "no load balancer has an IPv%d address",
				family ? 6 : 4);
}

static void grants_read_members(struct grants *g)
{
	const json_t *member;
	const char *name;

	g->all_excluded = json_object_size(g->store->members);
	json_object_foreach (g->store->members, name, member) {
		struct lb_kube_endpoints *to =
			lb_kube_member_is_excluded(member) ? &g->excluded : &g->hosts;

		g->all_excluded &= lb_kube_member_is_excluded(member);
		g->pools_differ |=
			!lb_kube_is(member, LB_KUBE_MEMBER_POOL, g->store->options->pool_text);
		for (int f = 0; f < LB_KUBE_FAMILIES; f++) {
			const struct lb_kube_endpoint host = {
				lb_kube_member_address(member, f), LB_KUBE_READY,
				lb_kube_text(member, LB_KUBE_MEMBER_NODE), name};

			if (host.addr.sa.sa_family &&
			    lb_kube_is(member, LB_KUBE_MEMBER_READY, "true"))
				LB_KUBE_APPEND(to->all, to->count, host);
		}
	}
	/* An empty list would give up the Services' ports. */
	if (!g->hosts.count) {
		lb_kube_endpoints_free(&g->hosts);
		g->hosts = g->excluded;
		g->excluded = (struct lb_kube_endpoints){0};
	}
	lb_kube_endpoints_select(&g->hosts, "", false);
}

/* If another Service got such a port, the endpoints of <s> would lead back to the load balancer. */
static void grants_read_targets(struct grants *g, const struct lb_kube_service *s)
{
	for (size_t i = 0; i < s->targets_count; i++)
		lb_port_set_add(&g->targets[s->targets[i].udp], s->targets[i].number,
				s->targets[i].number);
}

/* --- all Services ----------------------------------------------------------------------------- */

/* Whether <s> has an address that only the pool of another member may explain. */
static bool grants_is_disputed(const struct grants *g, const struct lb_kube_service *s)
{
	for (int f = 0; f < LB_KUBE_FAMILIES && g->pools_differ; f++) {
		const struct lb_addr addr = lb_kube_claimed_address(s, f);

		if (addr.sa.sa_family && !lb_kube_pool_has(&g->store->options->pool, &addr))
			return true;
	}
	return false;
}

/*
 * A Service without a class may belong to another load balancer. It is ours if its address is in
 * our pool, or if it asks for one that is.
 */
static bool grants_belongs_elsewhere(const struct grants *g, struct lb_kube_service *s)
{
	const struct lb_kube_pool *pool = &g->store->options->pool;
	bool elsewhere = s->inherited && !lb_kube_at(s->object, "spec.loadBalancerClass");

	for (int f = 0; f < LB_KUBE_FAMILIES; f++) {
		const struct lb_addr addr = lb_kube_claimed_address(s, f);

		elsewhere &=
			!lb_kube_pool_has(pool, &addr) && !lb_kube_pool_has(pool, &s->requested[f]);
	}
	if (elsewhere)
		grants_complain(s, "OtherLoadBalancer",
				"it is left alone, because another load balancer has given it an "
				"address that is not in our pool");
	else if (s->contested)
		grants_complain(
			s, "OtherLoadBalancer",
			"another load balancer overwrites its status; stop that one, or take "
			"the address out of its pool");
	return elsewhere;
}

static void grants_decide_one(struct grants *g, struct lb_kube_service *s)
{
	const bool pool = g->store->options->pool.count;
	json_auto_t *ingress = json_array();

	if (s->promise || grants_is_disputed(g, s) || (!pool && !g->hosts.count))
		return;
	json_object_clear(s->problems[LB_KUBE_STEP_GRANTS]);
	if (grants_belongs_elsewhere(g, s))
		return;
	if (pool && g->all_excluded)
		grants_complain(s, "NoNode",
				"no node attracts its clients: each has the label "
				"node.kubernetes.io/exclude-from-external-load-balancers");
	for (int f = 0; f < LB_KUBE_FAMILIES; f++)
		if (s->families[f])
			(pool ? grants_from_pool : grants_from_hosts)(g, s, f, ingress);
	if (json_equal(ingress, lb_kube_service_ingress(s)))
		return;
	lb_kube_claims_add(&g->claims, s, ingress);
	s->promise = LB_TAKE_PTR(ingress);
}

/* Services that ask for certain addresses come first, so that others do not get those by chance. */
void lb_kube_grants_decide(struct lb_kube_store *store)
{
	struct grants g = {store, lb_kube_claims_read(store)};

	grants_read_members(&g);
	for (size_t i = 0; i < store->count; i++) {
		const struct lb_kube_service *s = store->services[i];

		lb_kube_claims_add(&g.claims, s, s->promise);
		if (!store->options->pool.count)
			grants_read_targets(&g, s);
	}
	for (int asks = 1; asks >= 0; asks--)
		for (size_t i = 0; i < store->count; i++) {
			struct lb_kube_service *s = store->services[i];

			if ((s->requested[0].sa.sa_family || s->requested[1].sa.sa_family) == asks)
				grants_decide_one(&g, s);
		}
	lb_kube_endpoints_free(&g.hosts);
	lb_kube_endpoints_free(&g.excluded);
	lb_kube_claims_free(&g.claims);
}
