/* SPDX-License-Identifier: MIT */
/* See claims.h. */
#include "tools/lb-kube/claims.h"

#define KEY_MAX (LB_ADDR_STR_MAX + 16)

static bool claims_have_pool(const struct lb_kube_claims *c)
{
	return c->store->options->pool.count;
}

static const char *claims_key(const struct lb_kube_claims *c, const struct lb_addr *addr,
			      const struct lb_kube_port *port, char key[KEY_MAX])
{
	snprintf(key, KEY_MAX, "%s %u/%s", claims_have_pool(c) ? LB_KUBE_HOST(addr) : "",
		 port->number, lb_kube_protocol(port->udp));
	return key;
}

/* Returns whether <owner> has <key> afterwards. */
static bool claims_take(json_t *map, const char *key, const char *owner)
{
	const char *first = json_string_value(json_object_get(map, key));

	if (!first)
		json_object_set_new(map, key, json_string(owner));
	return !first || !strcmp(first, owner);
}

static bool claims_agree(const json_t *holders, const char *namespace, const char *key)
{
	return !holders || (*namespace && lb_kube_is(holders, "namespace", namespace)) ||
	       (*key && lb_kube_is(holders, "key", key));
}

static const char *claims_common(const json_t *holders, const char *field, const char *value)
{
	return !holders || lb_kube_is(holders, field, value) ? value : "";
}

static bool claims_take_address(struct lb_kube_claims *c, const struct lb_addr *addr,
				const char *namespace, const char *key)
{
	const json_t *holders = json_object_get(c->addresses, LB_KUBE_HOST(addr));

	if (!lb_kube_pool_has(&c->store->options->pool, addr) ||
	    !claims_agree(holders, namespace, key))
		return false;
	json_object_set_new(c->addresses, LB_KUBE_HOST(addr),
			    json_pack("{s:s,s:s}", "namespace",
				      claims_common(holders, "namespace", namespace), "key",
				      claims_common(holders, "key", key)));
	return true;
}

static void claims_take_port(struct lb_kube_claims *c, const struct lb_kube_service *s,
			     const struct lb_addr *addr, const struct lb_kube_port *port)
{
	char key[KEY_MAX];

	if (!claims_take(c->ports, claims_key(c, addr, port, key), s->key))
		claims_take(lb_kube_child(c->doubles, s->key), LB_KUBE_HOST(addr), "");
}

/* Other load balancers list no ports. Their Service is served before its status has changed. */
static void claims_take_ports(struct lb_kube_claims *c, const struct lb_kube_service *s,
			      const json_t *entry)
{
	const struct lb_addr addr = lb_kube_ip(lb_kube_text(entry, "ip"));
	const json_t *p;

	if (claims_have_pool(c) && !claims_take_address(c, &addr, s->namespace, s->sharing_key))
		return;
	if (lb_kube_ingress_is_foreign(c->store->options, entry)) {
		for (size_t i = 0; i < s->ports_count && claims_have_pool(c); i++)
			claims_take_port(c, s, &addr, &s->ports[i]);
		return;
	}
	lb_kube_each (p, json_object_get(entry, "ports"))
		claims_take_port(c, s, &addr,
				 &(struct lb_kube_port){.number = lb_kube_port(p, "port"),
							.udp = lb_kube_is(p, "protocol", "UDP")});
}

/* The addresses of the nodes all have the same ports. */
void lb_kube_claims_add(struct lb_kube_claims *c, const struct lb_kube_service *s,
			const json_t *ingress)
{
	for (int i = 0; i < (claims_have_pool(c) ? LB_KUBE_FAMILIES : 1); i++)
		claims_take_ports(c, s, json_array_get(ingress, i));
}

/* In the order in which their keys have changed, so that a guest cannot push its host out. */
static void claims_add_services(struct lb_kube_claims *c)
{
	for (uint64_t turn = 0, next; turn != UINT64_MAX; turn = next) {
		next = UINT64_MAX;
		for (size_t i = 0; i < c->store->count; i++) {
			const struct lb_kube_service *s = c->store->services[i];

			if (s->rekeyed == turn)
				lb_kube_claims_add(c, s, lb_kube_service_ingress(s));
			else if (s->rekeyed > turn && s->rekeyed < next)
				next = s->rekeyed;
		}
	}
}

struct lb_kube_claims lb_kube_claims_read(const struct lb_kube_store *store)
{
	struct lb_kube_claims c = {store, json_object(), json_object(), json_object(),
				   json_object()};
	const json_t *value, *entry;
	const char *key;

	json_object_foreach (store->members, key, value)
		for (int f = 0; f < LB_KUBE_FAMILIES; f++) {
			const struct lb_addr addr = lb_kube_member_address(value, f);

			claims_take(c.hosts, LB_KUBE_HOST(&addr), "");
			claims_take_address(&c, &addr, "", "");
		}
	claims_add_services(&c);
	json_object_foreach (store->foreign, key, value)
		lb_kube_each (entry, value) {
			const struct lb_addr addr = lb_kube_ip(lb_kube_text(entry, "ip"));

			claims_take_address(&c, &addr, "", "");
		}
	return c;
}

void lb_kube_claims_free(struct lb_kube_claims *c)
{
	json_decref(c->addresses);
	json_decref(c->ports);
	json_decref(c->doubles);
	json_decref(c->hosts);
}

bool lb_kube_claims_is_free(const struct lb_kube_claims *c, const struct lb_addr *addr)
{
	return !json_object_get(c->addresses, LB_KUBE_HOST(addr));
}

bool lb_kube_claims_admit(const struct lb_kube_claims *c, const struct lb_kube_service *s,
			  const struct lb_addr *addr)
{
	return claims_agree(json_object_get(c->addresses, LB_KUBE_HOST(addr)), s->namespace,
			    s->sharing_key);
}

const char *lb_kube_claims_owner(const struct lb_kube_claims *c, const struct lb_addr *addr,
				 const struct lb_kube_port *port)
{
	char key[KEY_MAX];

	return json_string_value(json_object_get(c->ports, claims_key(c, addr, port, key)));
}

bool lb_kube_claims_is_double(const struct lb_kube_claims *c, const struct lb_kube_service *s,
			      const struct lb_addr *addr)
{
	return json_object_get(json_object_get(c->doubles, s->key), LB_KUBE_HOST(addr));
}

bool lb_kube_claims_is_host(const struct lb_kube_claims *c, const struct lb_addr *addr)
{
	return json_object_get(c->hosts, LB_KUBE_HOST(addr));
}

bool lb_kube_claims_lead_back(const struct lb_kube_claims *c, const struct lb_addr *addr, bool udp)
{
	const struct lb_kube_port port = {.number = lb_addr_port(addr), .udp = udp};

	if (claims_have_pool(c))
		return lb_kube_pool_has(&c->store->options->pool, addr);
	return lb_kube_claims_owner(c, addr, &port) && lb_kube_claims_is_host(c, addr);
}

struct lb_addr lb_kube_claimed_address(const struct lb_kube_service *s, int family)
{
	const json_t *entry;

	lb_kube_each (entry, lb_kube_service_ingress(s)) {
		const struct lb_addr addr = lb_kube_ip(lb_kube_text(entry, "ip"));

		if (addr.sa.sa_family && lb_kube_family(&addr) == family)
			return addr;
	}
	return lb_kube_ip(NULL);
}
