/* SPDX-License-Identifier: MIT */
/* See store.h. */
#include "tools/lb-kube/store.h"

#include "base/log.h"
#include "tools/common/tool.h"

#define EXCLUDED "node.kubernetes.io/exclude-from-external-load-balancers"

static void store_outdate_claims(struct lb_kube_store *store)
{
	store->grants_outdated = store->claims_outdated = store->output_outdated = true;
}

static void store_outdate_all(struct lb_kube_store *store)
{
	store_outdate_claims(store);
	for (size_t i = 0; i < store->count; i++)
		store->services[i]->outdated = true;
}

static void store_put(json_t *map, const char *key, json_t *value)
{
	if (value)
		json_object_set(map, key, value);
	else
		json_object_del(map, key);
}

void lb_kube_store_open(struct lb_kube_store *store, const struct lb_kube_options *options)
{
	*store = (struct lb_kube_store){.options = options,
					.foreign = json_object(),
					.slices = json_object(),
					.nodes = json_object(),
					.members = json_object()};
	store_outdate_all(store);
}

void lb_kube_store_close(struct lb_kube_store *store)
{
	while (store->count)
		lb_kube_service_free(store->services[--store->count]);
	free(store->services);
	json_decref(store->foreign);
	json_decref(store->slices);
	json_decref(store->nodes);
	json_decref(store->members);
}

/* --- Services --------------------------------------------------------------------------------- */

struct lb_kube_service *lb_kube_store_find(const struct lb_kube_store *store, const char *key)
{
	for (size_t i = 0; i < store->count; i++)
		if (!strcmp(store->services[i]->key, key))
			return store->services[i];
	return NULL;
}

static int store_compare(const struct lb_kube_service *a, const struct lb_kube_service *b)
{
	return strcmp(lb_kube_text(a->object, "created"), lb_kube_text(b->object, "created"))
		       ?: strcmp(a->key, b->key);
}

static void store_add(struct lb_kube_store *store, const char *key, json_t *object)
{
	struct lb_kube_service *s = lb_kube_service_new(key);
	size_t i = store->count;

	lb_kube_service_read(s, store->options, object);
	LB_KUBE_APPEND(store->services, store->count, s);
	for (; i && store_compare(store->services[i - 1], s) > 0; i--)
		store->services[i] = store->services[i - 1];
	store->services[i] = s;
}

static void store_remove(struct lb_kube_store *store, struct lb_kube_service *s)
{
	size_t kept = 0;

	for (size_t i = 0; i < store->count; i++)
		if (store->services[i] != s)
			store->services[kept++] = store->services[i];
	store->count = kept;
	lb_kube_service_free(s);
}

json_t *lb_kube_store_reduce_service(void *arg, json_t *object)
{
	const struct lb_kube_store *store = arg;

	return lb_kube_service_reduce(store->options, object);
}

void lb_kube_store_set_service(void *arg, const char *key, const json_t *was, json_t *is)
{
	struct lb_kube_store *store = arg;
	struct lb_kube_service *s = was ? lb_kube_store_find(store, key) : NULL;
	const bool ours = json_object_get(is, "spec");

	if (s && !(ours && lb_kube_is(is, "uid", lb_kube_text(was, "uid"))))
		store_remove(store, LB_TAKE_PTR(s));
	if (s && !lb_kube_is(is, "key", lb_kube_text(was, "key")))
		s->rekeyed = ++store->rekeyings;
	if (s)
		lb_kube_service_read(s, store->options, is);
	else if (ours)
		store_add(store, key, is);
	store_put(store->foreign, key, ours ? NULL : json_object_get(is, "ingress"));
	store_outdate_claims(store);
}

bool lb_kube_next_rule(struct lb_kube_cursor *at)
{
	for (; at->next_service < at->store->count; at->next_service++, at->next_rule = 0) {
		at->service = at->store->services[at->next_service];
		if (at->next_rule < at->service->rules_count) {
			at->rule = &at->service->rules[at->next_rule++];
			return true;
		}
	}
	return false;
}

bool lb_kube_next_written(struct lb_kube_cursor *at)
{
	while (lb_kube_next_rule(at))
		if (!at->rule->left_out)
			return true;
	return false;
}

/* --- EndpointSlices --------------------------------------------------------------------------- */

static void store_put_slice(struct lb_kube_store *store, const char *service, const char *key,
			    json_t *slice)
{
	struct lb_kube_service *s = lb_kube_store_find(store, service);
	json_t *slices = lb_kube_child(store->slices, service);

	store_put(slices, key, slice);
	if (!json_object_size(slices))
		json_object_del(store->slices, service);
	if (!s)
		return;
	s->outdated = store->output_outdated = true;
	store->grants_outdated |= s->local && !store->options->pool.count;
}

void lb_kube_store_set_slice(void *arg, const char *key, const json_t *was, json_t *is)
{
	if (was)
		store_put_slice(arg, lb_kube_text(was, "service"), key, NULL);
	if (is)
		store_put_slice(arg, lb_kube_text(is, "service"), key, is);
}

/* --- Nodes and members ------------------------------------------------------------------------ */

static bool store_is_excluded(const json_t *node)
{
	return json_object_get(lb_kube_at(node, "metadata.labels"), EXCLUDED);
}

/* The condition Ready plays no part: Kubernetes marks the endpoints of a lost node itself. */
json_t *lb_kube_store_reduce_node(void *arg, json_t *object)
{
	const char *found[LB_KUBE_FAMILIES] = {NULL, NULL};
	const json_t *entry;

	if (store_is_excluded(object))
		return NULL;
	lb_kube_each (entry, lb_kube_at(object, "status.addresses")) {
		const struct lb_addr addr = lb_kube_ip(lb_kube_text(entry, "address"));

		if (lb_kube_is(entry, "type", "InternalIP") && lb_kube_is_routable(&addr) &&
		    !found[lb_kube_family(&addr)])
			found[lb_kube_family(&addr)] = lb_kube_text(entry, "address");
	}
	return json_pack("[s?,s?]", found[0], found[1]);
}

/* The key of an object without a namespace begins with its slash. */
void lb_kube_store_set_node(void *arg, const char *key, const json_t *was, json_t *is)
{
	struct lb_kube_store *store = arg;

	store_put(store->nodes, key + 1, is);
	store_outdate_all(store);
}

json_t *lb_kube_store_reduce_own_node(void *arg, json_t *object)
{
	const struct lb_kube_store *store = arg;
	const bool own = lb_kube_is(object, "metadata.name", store->options->node);

	return own && store_is_excluded(object) ? json_true() : NULL;
}

void lb_kube_store_set_own_node(void *arg, const char *key, const json_t *was, json_t *is)
{
	struct lb_kube_store *store = arg;

	lb_info("this node %s clients, because it %s the label " EXCLUDED,
		is ? "attracts no" : "attracts", is ? "has" : "has lost");
	store->excluded = is;
	store_outdate_all(store);
}

void lb_kube_store_set_member(struct lb_kube_store *store, const char *name, json_t *is)
{
	if (json_equal(json_object_get(store->members, name), is))
		return;
	store_put(store->members, name, is);
	store_outdate_all(store);
}

struct lb_addr lb_kube_member_address(const json_t *member, int family)
{
	struct lb_addr all[LB_KUBE_FAMILIES] = {0};

	(void)lb_kube_ips(lb_kube_text(member, LB_KUBE_MEMBER_ADDRESSES), all);
	return all[family];
}

uint16_t lb_kube_member_port(const json_t *member)
{
	const char *text = lb_kube_text(member, LB_KUBE_MEMBER_PORT);
	uint64_t port = 0;

	if (lb_tool_parse_number(text, 1, UINT16_MAX, &port))
		(void)lb_tool_parse_number(LB_KUBE_CLUSTER_PORT, 1, UINT16_MAX, &port);
	return port;
}
