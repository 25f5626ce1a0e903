/* SPDX-License-Identifier: MIT */
/* See endpoints.h. */
#include "tools/lb-kube/endpoints.h"

/* A reduced endpoint is an array of these, because the slices of all Services are kept. */
enum { ADDRESS, STATE, NODE, POD };

/* `ready` and `serving` count as true if they are missing, and `terminating` as false. */
static enum lb_kube_state endpoints_state(const json_t *conditions)
{
	if (!json_is_false(json_object_get(conditions, "ready")))
		return LB_KUBE_READY;
	if (!json_is_false(json_object_get(conditions, "serving")) &&
	    json_is_true(json_object_get(conditions, "terminating")))
		return LB_KUBE_TERMINATING;
	return LB_KUBE_UNREADY;
}

/* The API gives a meaning only to the first address of an endpoint. */
json_t *lb_kube_endpoints_reduce(void *arg, json_t *slice)
{
	const char *service = json_string_value(json_object_get(
		lb_kube_at(slice, "metadata.labels"), "kubernetes.io/service-name"));
	const json_t *e;
	json_t *all;

	if (!service || lb_kube_is(slice, "addressType", "FQDN"))
		return NULL;
	all = json_array();
	lb_kube_each (e, json_object_get(slice, "endpoints"))
		json_array_append_new(
			all,
			json_pack("[O,i,s,s]", json_array_get(json_object_get(e, "addresses"), 0),
				  endpoints_state(json_object_get(e, "conditions")),
				  lb_kube_text(e, "nodeName"), lb_kube_text(e, "targetRef.name")));
	return json_pack("{s:o,s:O*,s:o}", "service",
			 json_sprintf("%s/%s", lb_kube_text(slice, "metadata.namespace"), service),
			 "ports", json_object_get(slice, "ports"), "endpoints", all);
}

bool lb_kube_endpoints_exist(const struct lb_kube_store *store, const struct lb_kube_service *s)
{
	json_t *slices = json_object_get(store->slices, s->key);
	const json_t *slice;
	const char *key;

	json_object_foreach (slices, key, slice)
		if (json_array_size(json_object_get(slice, "endpoints")))
			return true;
	return false;
}

/* 0: the slice lacks <port>. After a port is renamed, its slices follow a moment later. */
static uint16_t endpoints_target(const json_t *slice, const struct lb_kube_port *port)
{
	const json_t *ports = json_object_get(slice, "ports"), *p;
	uint16_t renamed = 0;

	lb_kube_each (p, ports) {
		if (!lb_kube_is(p, "protocol", lb_kube_protocol(port->udp)))
			continue;
		if (lb_kube_is(p, "name", port->name))
			return lb_kube_port(p, "port");
		if (lb_kube_port(p, "port") == port->target)
			renamed = port->target;
	}
	return renamed;
}

static void endpoints_add(struct lb_kube_endpoints *to, const json_t *reduced, int family,
			  uint16_t port)
{
	struct lb_kube_endpoint e = {
		.addr = lb_kube_ip(json_string_value(json_array_get(reduced, ADDRESS))),
		.state = json_integer_value(json_array_get(reduced, STATE)),
		.node = json_string_value(json_array_get(reduced, NODE)),
		.name = json_string_value(json_array_get(reduced, POD)),
	};

	lb_addr_set_port(&e.addr, port);
	if (e.addr.sa.sa_family && lb_kube_family(&e.addr) == family)
		LB_KUBE_APPEND(to->all, to->count, e);
}

struct lb_kube_endpoints lb_kube_endpoints_of(const struct lb_kube_store *store,
					      const struct lb_kube_service *s,
					      const struct lb_kube_port *port, int family)
{
	json_t *slices = json_object_get(store->slices, s->key);
	struct lb_kube_endpoints found = {0};
	const json_t *slice, *e;
	const char *key;

	json_object_foreach (slices, key, slice) {
		const uint16_t target = port ? endpoints_target(slice, port) : 0;
		const json_t *all = !port || target ? json_object_get(slice, "endpoints") : NULL;

		lb_kube_each (e, all)
			endpoints_add(&found, e, family, target);
	}
	return found;
}

void lb_kube_endpoints_free(struct lb_kube_endpoints *e)
{
	free(e->all);
}

static bool endpoints_is_on(const struct lb_kube_endpoint *e, const char *node)
{
	return !*node || !strcmp(e->node, node);
}

static enum lb_kube_state endpoints_best(const struct lb_kube_endpoints *e, const char *node)
{
	enum lb_kube_state best = LB_KUBE_ABSENT;

	for (size_t i = 0; i < e->count; i++)
		if (e->all[i].state > best && endpoints_is_on(&e->all[i], node))
			best = e->all[i].state;
	return best;
}

static int endpoints_compare(const void *one, const void *other)
{
	const struct lb_kube_endpoint *a = one, *b = other;
	uint8_t x[16], y[16];
	int order;

	lb_addr_to_bytes(&a->addr, x);
	lb_addr_to_bytes(&b->addr, y);
	order = memcmp(x, y, sizeof(x)) ?: lb_addr_port(&a->addr) - lb_addr_port(&b->addr);
	return order ?: (int)b->state - (int)a->state ?: strcmp(a->name, b->name);
}

void lb_kube_endpoints_select(struct lb_kube_endpoints *e, const char *node, bool drain)
{
	const enum lb_kube_state best = endpoints_best(e, node);
	const enum lb_kube_state worst = drain ? LB_KUBE_TERMINATING : best;
	size_t kept = 0;

	if (e->count)
		qsort(e->all, e->count, sizeof(*e->all), endpoints_compare);
	for (size_t i = 0; i < e->count && best >= LB_KUBE_TERMINATING; i++) {
		if (e->all[i].state < worst || !endpoints_is_on(&e->all[i], node))
			continue;
		e->all[i].drains = e->all[i].state < best;
		if (!kept || !lb_addr_equal(&e->all[kept - 1].addr, &e->all[i].addr))
			e->all[kept++] = e->all[i];
		e->all[kept - 1].count++;
	}
	e->count = kept;
}

bool lb_kube_endpoints_serve(const struct lb_kube_endpoints *e, const char *node)
{
	return endpoints_best(e, node) >= LB_KUBE_TERMINATING;
}

/* If no node can serve, all attract, so that clients are refused instead of left waiting. */
bool lb_kube_endpoints_attract(const struct lb_kube_endpoints *e, const char *node)
{
	return endpoints_best(e, node) == endpoints_best(e, "") || !lb_kube_endpoints_serve(e, "");
}
