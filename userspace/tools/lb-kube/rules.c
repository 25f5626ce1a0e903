/* SPDX-License-Identifier: MIT */
/* See rules.h. */
#include "tools/lb-kube/rules.h"

#include <sys/param.h>

#include "base/hash.h"
#include "config/rule_config.h"
#include "config/yaml.h"
#include "tools/lb-kube/endpoints.h"

#define BACKEND_NAME_MAX 63
#define DNS_PORT         53
#define WEIGHT_MAX       256u
#define NAME_LETTERS     "abcdefghijklmnopqrstuvwxyz0123456789.-"

#define rules_complain(s, ...) lb_kube_complain(s, LB_KUBE_STEP_RULES, __VA_ARGS__)

/* The rule that is being built. */
struct draft {
	const struct lb_kube_claims *claims;
	const struct lb_kube_options *options;
	struct lb_kube_service *service;
	const struct lb_kube_port *port;
	int family;
};

/* --- backends --------------------------------------------------------------------------------- */

/*
 * The load balancer's own addresses would make a loop, or bypass another Service's source ranges.
 */
static void rules_drop_forbidden(const struct draft *d, struct lb_kube_endpoints *e)
{
	size_t kept = 0;

	for (size_t i = 0; i < e->count; i++) {
		const struct lb_addr *addr = &e->all[i].addr;

		if (!lb_kube_is_routable(addr))
			rules_complain(d->service, "EndpointIgnored",
				       "%s is a loopback, link-local or otherwise special address",
				       LB_KUBE_HOST(addr));
		else if (lb_kube_claims_lead_back(d->claims, addr, d->port->udp))
			rules_complain(d->service, "EndpointIgnored",
				       "%s leads back to the load balancer", LB_KUBE_ADDR(addr));
		else
			e->all[kept++] = e->all[i];
	}
	e->count = kept;
}

static void rules_add_node(const struct draft *d, const char *node, struct lb_kube_endpoints *to)
{
	const json_t *addresses = json_object_get(d->claims->store->nodes, node);
	struct lb_kube_endpoint e = {
		lb_kube_ip(json_string_value(json_array_get(addresses, d->family))), LB_KUBE_READY,
		node, node};

	lb_addr_set_port(&e.addr, d->port->node_port);
	if (e.addr.sa.sa_family)
		LB_KUBE_APPEND(to->all, to->count, e);
}

/* Replaces pods by their nodes. If those are unknown or excluded, any node may forward to them. */
static void rules_use_node_ports(const struct draft *d, struct lb_kube_endpoints *e)
{
	struct lb_kube_endpoints nodes = {0};
	const json_t *addresses;
	const char *node;

	for (size_t i = 0; i < e->count; i++)
		rules_add_node(d, e->all[i].node, &nodes);
	if (e->count && !nodes.count && !d->service->local)
		json_object_foreach (d->claims->store->nodes, node, addresses)
			rules_add_node(d, node, &nodes);
	if (e->count && !nodes.count)
		rules_complain(d->service, "EndpointIgnored",
			       "no node takes its IPv%d clients: each lacks an InternalIP, or is "
			       "excluded from load balancers",
			       d->family ? 6 : 4);
	lb_kube_endpoints_select(&nodes, "");
	lb_kube_endpoints_free(e);
	*e = nodes;
}

/* Returns the end of <name>, which tells pods apart. NULL: the daemon would refuse it. */
static const char *rules_backend_name(const char *name, json_t *taken)
{
	name += strlen(name) - MIN(strlen(name), BACKEND_NAME_MAX);
	name += strspn(name, "-");
	if (!*name || name[strspn(name, NAME_LETTERS)] || lb_kube_ip(name).sa.sa_family ||
	    json_object_get(taken, name))
		return NULL;
	json_object_set(taken, name, json_true());
	return name;
}

static json_t *rules_backends(const struct draft *d, const struct lb_kube_endpoints *e)
{
	json_auto_t *names = json_object();
	json_t *list = json_array();

	if (e->count > LB_BACKENDS_LISTED_MAX)
		rules_complain(d->service, "TooLarge", "only %u endpoints get clients",
			       LB_BACKENDS_LISTED_MAX);
	for (size_t i = 0; i < MIN(e->count, LB_BACKENDS_LISTED_MAX); i++) {
		const struct lb_kube_endpoint *b = &e->all[i];
		const bool weighs = d->options->node_ports && b->count > 1;

		json_array_append_new(
			list, json_pack("{s:s,s:s*,s:o*}", "addr", LB_KUBE_ADDR(&b->addr), "name",
					rules_backend_name(b->name, names), "weight",
					weighs ? json_integer(MIN(b->count, WEIGHT_MAX)) : NULL));
	}
	return list;
}

/* --- one rule --------------------------------------------------------------------------------- */

/* A long name loses a part of the Service's name, so that other namespaces cannot have it too. */
static void rules_name(const struct draft *d, char name[LB_KUBE_RULE_NAME_MAX + 1])
{
	const struct lb_kube_service *s = d->service;
	char port[16];

	snprintf(port, sizeof(port), "%s%u%s", d->port->udp ? "udp" : "tcp", d->port->number,
		 d->family ? ".ipv6" : "");
	if (snprintf(name, LB_KUBE_RULE_NAME_MAX + 1, "%s.%s.%s", s->namespace, s->name, port) >
	    LB_KUBE_RULE_NAME_MAX)
		snprintf(name, LB_KUBE_RULE_NAME_MAX + 1, "%.63s.%.39s_%08x.%s", s->namespace,
			 s->name, lb_hash_name(s->name), port);
}

/* A pod that connects to itself, or to a neighbour on a bridge, appears with the node's address. */
static void rules_keep_client_address(const struct draft *d, json_t *rule)
{
	const struct lb_addr *own = &d->options->address[d->family];

	json_object_set_new(
		rule, "source",
		json_pack("[s,s*]", "client", own->sa.sa_family ? LB_KUBE_HOST(own) : NULL));
}

/*
 * healthCheckNodePort fails for a node whose pods all terminate, although they still serve. The
 * annotation check-port means a port of the pods, so its check cannot work at a node.
 */
static void rules_check_nodes(const struct draft *d, bool ready, json_t *rule)
{
	const uint16_t port = lb_kube_port(d->service->object, "spec.healthCheckNodePort");

	if (lb_kube_at(rule, "health_check.port")) {
		rules_complain(d->service, "InvalidAnnotation",
			       "the check is ignored: " LB_KUBE_PREFIX
			       "check-port cannot be reached through node ports");
		json_object_del(rule, "health_check");
	}
	if (d->service->local && port && ready)
		json_object_set_new(rule, "health_check",
				    json_pack("{s:s,s:s,s:i,s:s}", "protocol", "http", "path",
					      "/healthz", "port", port, "interval_ms", "2s"));
}

static size_t rules_count_values(json_t *value)
{
	size_t count = 1;
	const char *key;
	json_t *part;

	json_object_foreach (value, key, part)
		count += 1 + rules_count_values(part);
	lb_kube_each (part, value)
		count += rules_count_values(part);
	return count;
}

/* An address of the pool goes on lo only when the daemon listens there: hence nonlocal_bind. */
static struct lb_kube_rule rules_build_one(const struct draft *d, struct lb_addr listen)
{
	const struct lb_kube_service *s = d->service;
	const char *node = s->local ? d->options->node : "";
	LB_AUTO(lb_kube_endpoints_free)
	struct lb_kube_endpoints e = lb_kube_endpoints_of(d->claims->store, s, d->port, d->family);
	struct lb_kube_rule r = {.listen = listen, .udp = d->port->udp};
	json_auto_t *rule = NULL;

	rules_name(d, r.name);
	lb_addr_set_port(&r.listen, d->port->number);
	rule = json_pack("{s:s,s:s,s:b,s:O*}", "name", r.name, "listen", LB_KUBE_ADDR(&r.listen),
			 "nonlocal_bind", true, "allow_list", s->ranges[d->family]);
	/* Otherwise each query would hold a local port for minutes. */
	if (r.udp && d->port->number == DNS_PORT)
		json_object_set_new(rule, "udp", json_pack("{s:i}", "answers", 1));
	json_object_update(rule, s->settings[r.udp]);
	rules_drop_forbidden(d, &e);
	r.role = lb_kube_endpoints_role(&e, node);
	lb_kube_endpoints_select(&e, node);
	if (*node)
		rules_keep_client_address(d, rule);
	if (d->options->node_ports) {
		rules_check_nodes(d, e.count && e.all[0].state == LB_KUBE_READY, rule);
		rules_use_node_ports(d, &e);
	}
	json_object_set_new(rule, "backends", rules_backends(d, &e));
	r.values = rules_count_values(rule);
	r.text = lb_kube_must(json_dumps(rule, JSON_COMPACT));
	return r;
}

/* An empty allow_list would admit everybody. */
static bool rules_may_open(const struct draft *d, const struct lb_addr *addr)
{
	const struct lb_kube_service *s = d->service;

	return addr->sa.sa_family && s->families[d->family] && s->settings[d->port->udp] &&
	       (!s->ranges[d->family] || json_array_size(s->ranges[d->family])) &&
	       !strcmp(lb_kube_claims_owner(d->claims, addr, d->port) ?: "", s->key);
}

void lb_kube_rules_build(const struct lb_kube_claims *claims, struct lb_kube_service *s)
{
	const struct lb_kube_options *o = claims->store->options;
	size_t values = 0;

	lb_kube_service_drop_rules(s);
	json_object_clear(s->problems[LB_KUBE_STEP_RULES]);
	s->outdated = false;
	for (int f = 0; f < LB_KUBE_FAMILIES; f++) {
		const struct lb_addr addr =
			o->pool.count ? lb_kube_claimed_address(s, f) : o->address[f];

		for (size_t i = 0; i < s->ports_count && values <= LB_KUBE_VALUES_MAX; i++) {
			const struct draft d = {claims, o, s, &s->ports[i], f};
			struct lb_kube_rule r;

			if (!rules_may_open(&d, &addr))
				continue;
			r = rules_build_one(&d, addr);
			values += r.values;
			LB_KUBE_APPEND(s->rules, s->rules_count, r);
		}
	}
	if (values > LB_KUBE_VALUES_MAX) {
		rules_complain(
			s, "TooLarge",
			"it is not served: its ports have too many endpoints or source ranges");
		lb_kube_service_drop_rules(s);
	}
}

/* --- limits ----------------------------------------------------------------------------------- */

enum measure { RULES, VALUES, BYTES };

struct size {
	size_t amount, index;
};

static size_t rules_measure(const struct lb_kube_service *s, enum measure m)
{
	size_t sum = 0;

	for (size_t i = 0; i < s->rules_count; i++)
		if (!s->rules[i].left_out)
			sum += m == RULES    ? 1
			       : m == VALUES ? s->rules[i].values
					     : strlen(s->rules[i].text);
	return sum;
}

static int rules_compare_sizes(const void *one, const void *other)
{
	const struct size *a = one, *b = other;

	return (a->amount != b->amount ? a->amount < b->amount : a->index < b->index) ? -1 : 1;
}

static void rules_fit_limit(const struct lb_kube_store *store, enum measure m, size_t limit)
{
	LB_AUTO_FREE struct size *sizes = lb_kube_must(calloc(store->count + 1, sizeof(*sizes)));
	size_t sum = 0;

	for (size_t i = 0; i < store->count; i++) {
		sizes[i] = (struct size){rules_measure(store->services[i], m), i};
		sum += sizes[i].amount;
	}
	if (sum > limit)
		qsort(sizes, store->count, sizeof(*sizes), rules_compare_sizes);
	for (size_t i = store->count; sum > limit && i--; sum -= sizes[i].amount) {
		struct lb_kube_service *s = store->services[sizes[i].index];

		for (size_t r = 0; r < s->rules_count; r++)
			s->rules[r].left_out = true;
		lb_kube_complain(s, LB_KUBE_STEP_HOST, "TooLarge",
				 "%s has too many %s, and leaves out the largest Services",
				 lb_kube_host_name(store->options),
				 m == RULES ? "rules" : "backends and source ranges");
	}
}

void lb_kube_rules_fit(const struct lb_kube_store *store)
{
	rules_fit_limit(store, RULES, LB_KUBE_RULES_MAX);
	rules_fit_limit(store, VALUES, LB_KUBE_VALUES_MAX);
	rules_fit_limit(store, BYTES, LB_KUBE_BYTES_MAX);
}
