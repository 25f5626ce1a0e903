/* SPDX-License-Identifier: MIT */
/* See service.h. A field that is wrong must never admit more clients than its author has meant. */
#include "tools/lb-kube/service.h"

#include <stdarg.h>

#include "config/prefix.h"
#include "tools/lb-kube/annotations.h"

#define PROBLEMS_MAX 8
#define AFFINITY_S   10800 /* the default of Kubernetes */
#define OLD_RANGES   "service.beta.kubernetes.io/load-balancer-source-ranges"
#define METALLB      "metallb.io/"
#define OLD_METALLB  "metallb.universe.tf/"

#define service_complain(s, ...) lb_kube_complain(s, LB_KUBE_STEP_SPEC, __VA_ARGS__)

void lb_kube_complain(struct lb_kube_service *s, enum lb_kube_step step, const char *reason,
		      const char *fmt, ...)
{
	char message[512];
	va_list args;

	if (json_object_size(s->problems[step]) == PROBLEMS_MAX)
		return;
	va_start(args, fmt);
	vsnprintf(message, sizeof(message), fmt, args);
	va_end(args);
	for (char *at = message; *at; at++)
		if (*at < ' ' || *at > '~')
			*at = '?';
	json_object_set_new(s->problems[step], message, json_string(reason));
}

static bool service_begins(const char *text, const char *prefix)
{
	return !strncmp(text, prefix, strlen(prefix));
}

static bool service_has_class(const struct lb_kube_options *o, const json_t *object)
{
	const char *class = lb_kube_text(object, "spec.loadBalancerClass");

	return *class ? !strcmp(class, o->class) : o->default_class;
}

/* An annotation that has our name for it and two of MetalLB. */
struct spelling {
	const char *name, *value;
};

#define SPELLINGS(ours, theirs) \
	((const char *[]){LB_KUBE_PREFIX ours, METALLB theirs, OLD_METALLB theirs})

/* Returns the first of the three <names> that has a value. Both members are "" if none has. */
static struct spelling service_find_spelling(const json_t *reduced, const char *names[3])
{
	for (int i = 0; i < 3; i++) {
		const json_t *all = json_object_get(reduced, i ? "metallb" : "annotations");
		const char *value = json_string_value(
			json_object_get(all, names[i] + (i ? 0 : strlen(LB_KUBE_PREFIX))));

		if (value && *value)
			return (struct spelling){names[i], value};
	}
	return (struct spelling){"", ""};
}

/*
 * With the policy Local, a Service draws its address to its own pods. So as with MetalLB, it agrees
 * only with Services that select the same pods.
 */
static void service_add_sharing_key(json_t *reduced)
{
	const char *key = service_find_spelling(reduced, SPELLINGS(LB_KUBE_SHARING_KEY,
								   LB_KUBE_METALLB_SHARING_KEY))
				  .value;
	const bool local = lb_kube_is(reduced, "spec.externalTrafficPolicy", "Local");
	json_auto_t *both = json_pack("[s,b,O?]", key, local,
				      local ? lb_kube_at(reduced, "spec.selector") : NULL);
	LB_AUTO_FREE char *text = lb_kube_must(json_dumps(both, JSON_COMPACT | JSON_SORT_KEYS));

	if (*key)
		json_object_set_new(reduced, "key", json_string(text));
}

json_t *lb_kube_service_reduce(const struct lb_kube_options *o, const json_t *object)
{
	json_t *ingress = lb_kube_at(object, "status.loadBalancer.ingress"), *kept, *value;
	const json_t *metadata = json_object_get(object, "metadata");
	const char *key;

	if (!lb_kube_is(object, "spec.type", "LoadBalancer"))
		return NULL;
	if (!service_has_class(o, object))
		return ingress ? json_pack("{s:O}", "ingress", ingress) : NULL;
	kept = json_pack("{s:O,s:o,s:s,s:s,s:s,s:s,s:s}", "spec", json_object_get(object, "spec"),
			 "ingress", json_incref(ingress) ?: json_array(), "namespace",
			 lb_kube_text(metadata, "namespace"), "name",
			 lb_kube_text(metadata, "name"), "uid", lb_kube_text(metadata, "uid"),
			 "version", lb_kube_text(metadata, "resourceVersion"), "created",
			 lb_kube_text(metadata, "creationTimestamp"));
	json_object_foreach (json_object_get(metadata, "annotations"), key, value) {
		if (service_begins(key, LB_KUBE_PREFIX))
			json_object_set(lb_kube_child(kept, "annotations"),
					key + strlen(LB_KUBE_PREFIX), value);
		else if (!strcmp(key, OLD_RANGES))
			json_object_set(kept, "ranges", value);
		else if (service_begins(key, METALLB) || service_begins(key, OLD_METALLB))
			json_object_set(lb_kube_child(kept, "metallb"), key, value);
	}
	service_add_sharing_key(kept);
	return kept;
}

/* We list ports and the ipMode Proxy. The ports can be missing at an address of the pool. */
bool lb_kube_ingress_is_foreign(const struct lb_kube_options *o, const json_t *entry)
{
	const struct lb_addr addr = lb_kube_ip(lb_kube_text(entry, "ip"));

	if (lb_kube_is(entry, "ipMode", "VIP"))
		return true;
	return entry && !json_object_get(entry, "ports") && !lb_kube_pool_has(&o->pool, &addr);
}

static bool service_add_ranges(struct lb_kube_service *s, const struct lb_kube_options *o,
			       const char *list)
{
	json_auto_t *words = lb_kube_words(list);
	const json_t *word;

	lb_kube_each (word, words) {
		char text[LB_PREFIX_STR_MAX];
		struct lb_prefix prefix;

		if (lb_prefix_parse(json_string_value(word), &prefix)) {
			service_complain(s, "InvalidService",
					 "all ports are closed, because the source range \"%.64s\" "
					 "is no prefix",
					 json_string_value(word));
			return false;
		}
		for (int f = 0; f < LB_KUBE_FAMILIES; f++) {
			s->ranges[f] = s->ranges[f] ?: json_array();
			s->admits_host[f] |= o->address[f].sa.sa_family &&
					     lb_prefix_find(&prefix, 1, &o->address[f]);
		}
		json_array_append_new(s->ranges[prefix.family == AF_INET6],
				      json_string(lb_prefix_format(&prefix, text)));
	}
	return true;
}

static bool service_read_ranges(struct lb_kube_service *s, const struct lb_kube_options *o)
{
	const json_t *range;

	lb_kube_each (range, lb_kube_at(s->object, "spec.loadBalancerSourceRanges"))
		if (!service_add_ranges(s, o, json_string_value(range) ?: "?"))
			return false;
	return s->ranges[0] || service_add_ranges(s, o, lb_kube_text(s->object, "ranges"));
}

static void service_read_addresses(struct lb_kube_service *s, const struct lb_kube_options *o)
{
	const struct spelling given = service_find_spelling(
		s->object, SPELLINGS(LB_KUBE_ADDRESSES, LB_KUBE_METALLB_ADDRESSES));
	const char *list = given.value, *field = *list ? given.name : "loadBalancerIP";
	const char *reason = *list ? "InvalidAnnotation" : "InvalidService", *problem = NULL;
	const json_t *family;

	lb_kube_each (family, lb_kube_at(s->object, "spec.ipFamilies"))
		s->families[!strcmp(json_string_value(family) ?: "", "IPv6")] = true;
	if (!*list)
		list = lb_kube_text(s->object, "spec.loadBalancerIP");
	if (*list && !o->pool.count)
		problem = "the load balancer has no pool";
	else if (!lb_kube_ips(list, s->requested))
		problem = "expected an address of the pool, or one of each family";
	for (int f = 0; f < LB_KUBE_FAMILIES; f++)
		if (s->requested[f].sa.sa_family && !s->families[f])
			problem = "it has an address whose family is not in ipFamilies";
	if (problem) {
		service_complain(s, reason, "%s is ignored: %s", field, problem);
		memset(s->requested, 0, sizeof(s->requested));
	}
}

static void service_read_port(struct lb_kube_service *s, const struct lb_kube_options *o,
			      const json_t *spec)
{
	const char *protocol = lb_kube_text(spec, "protocol");
	const struct lb_kube_port port = {
		lb_kube_text(spec, "name"), lb_kube_port(spec, "port"),
		lb_kube_port(spec, "nodePort"), !strcmp(protocol, "UDP"),
		lb_kube_at(s->object, "spec.selector") ? lb_kube_port(spec, "targetPort") : 0};

	if (strcmp(protocol, lb_kube_protocol(port.udp)) || !port.number)
		service_complain(s, "InvalidService",
				 "port %u/%s is not served: only TCP and UDP work", port.number,
				 protocol);
	else if (lb_port_set_has(&o->reserved, port.number))
		service_complain(s, "PortUnavailable", "port %u/%s is reserved for the nodes",
				 port.number, protocol);
	else if (o->node_ports && !port.node_port)
		service_complain(s, "InvalidService",
				 "port %u/%s needs a nodePort: set allocateLoadBalancerNodePorts",
				 port.number, protocol);
	else if (s->ports_count == LB_KUBE_PORTS_MAX)
		service_complain(s, "TooLarge", "only the first %u ports are served",
				 LB_KUBE_PORTS_MAX);
	else
		LB_KUBE_APPEND(s->ports, s->ports_count, port);
}

/* Each node has a sticky table of its own. With source_hash, all make the same first choice. */
static json_t *service_read_settings(struct lb_kube_service *s, bool udp)
{
	json_int_t seconds = json_integer_value(
		lb_kube_at(s->object, "spec.sessionAffinityConfig.clientIP.timeoutSeconds"));
	json_t *settings = lb_kube_annotations_read(s, udp);

	if (!settings || !lb_kube_is(s->object, "spec.sessionAffinity", "ClientIP"))
		return settings;
	json_object_set_new(settings, "sticky",
			    json_pack("{s:o,s:i}", "ttl_ms",
				      json_sprintf("%llds", seconds ?: AFFINITY_S), "ipv6_prefix",
				      128));
	if (!json_object_get(settings, "balance") && s->ports_count <= LB_KUBE_HASHED_PORTS_MAX) {
		json_object_set_new(settings, "balance", json_string("source_hash"));
		s->hashes = true;
	}
	return settings;
}

static void service_forget(struct lb_kube_service *s)
{
	for (int i = 0; i < 2; i++) {
		lb_kube_replace(&s->ranges[i], NULL);
		lb_kube_replace(&s->settings[i], NULL);
	}
	memset(s->families, 0, sizeof(s->families));
	memset(s->requested, 0, sizeof(s->requested));
	lb_kube_replace(&s->promise, NULL);
	json_object_clear(s->problems[LB_KUBE_STEP_SPEC]);
	memset(s->admits_host, 0, sizeof(s->admits_host));
	s->hashes = s->sends_header = false;
	s->ports_count = 0;
	s->write_ms = 0;
}

/* Call it while <s> still has its previous version. */
static void service_read_status(struct lb_kube_service *s, const struct lb_kube_options *o,
				const json_t *object)
{
	const bool was_ours = !s->inherited && json_array_size(lb_kube_service_ingress(s));

	s->inherited = lb_kube_ingress_is_foreign(
		o, json_array_get(json_object_get(object, "ingress"), 0));
	s->contested = s->inherited && (s->contested || was_ours);
}

void lb_kube_service_read(struct lb_kube_service *s, const struct lb_kube_options *o,
			  json_t *object)
{
	bool is_read[2] = {false, false};
	const json_t *port;

	service_forget(s);
	service_read_status(s, o, object);
	lb_kube_replace(&s->object, json_incref(object));
	s->namespace = lb_kube_text(object, "namespace");
	s->name = lb_kube_text(object, "name");
	s->sharing_key = lb_kube_text(object, "key");
	s->local = lb_kube_is(object, "spec.externalTrafficPolicy", "Local");
	s->outdated = true;
	service_read_addresses(s, o);
	lb_kube_each (port, lb_kube_at(object, "spec.ports"))
		service_read_port(s, o, port);
	if (!service_read_ranges(s, o))
		return;
	for (size_t i = 0; i < s->ports_count; i++) {
		const bool udp = s->ports[i].udp;

		if (!is_read[udp])
			s->settings[udp] = service_read_settings(s, udp);
		is_read[udp] = true;
		if (s->ports[i].node_port && !o->node_ports && (s->ranges[0] || s->sends_header))
			service_complain(s, "NodePortsOpen",
					 "clients of the node ports bypass source ranges and PROXY "
					 "header: set allocateLoadBalancerNodePorts to false, and "
					 "remove each nodePort");
	}
	lb_kube_annotations_check_names(s, is_read);
}

struct lb_kube_service *lb_kube_service_new(const char *key)
{
	struct lb_kube_service *s = lb_kube_must(calloc(1, sizeof(*s)));

	s->key = lb_kube_format("%s", key);
	s->blocked = json_object();
	s->reported = json_object();
	for (int step = 0; step < LB_KUBE_STEPS; step++)
		s->problems[step] = json_object();
	return s;
}

void lb_kube_service_drop_rules(struct lb_kube_service *s)
{
	while (s->rules_count)
		free(s->rules[--s->rules_count].text);
}

void lb_kube_service_free(struct lb_kube_service *s)
{
	service_forget(s);
	lb_kube_service_drop_rules(s);
	for (int step = 0; step < LB_KUBE_STEPS; step++)
		json_decref(s->problems[step]);
	json_decref(s->blocked);
	json_decref(s->reported);
	json_decref(s->object);
	free(s->rules);
	free(s->ports);
	free(s->targets);
	free(s->key);
	free(s);
}
