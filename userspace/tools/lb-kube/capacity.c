/* SPDX-License-Identifier: MIT */
/* See capacity.h. */
#include "tools/lb-kube/capacity.h"

#include "config/yaml.h"

/* A part of the daemon's limits is left for lb.yaml. A table of source_hash takes 280 kB. */
const struct lb_kube_capacity lb_kube_capacities[LB_KUBE_MEASURES] = {
	[LB_KUBE_RULES] = {4000, "rules"},
	[LB_KUBE_VALUES] = {LB_YAML_NODES_MAX / 8 * 7, "backends and source ranges"},
	[LB_KUBE_BYTES] = {LB_YAML_BYTES_MAX / 8 * 7, "backends and source ranges"},
	[LB_KUBE_HASHES] = {1000, "rules with source_hash"},
	[LB_KUBE_CHECKS] = {10000, "backends with a check"},
};

struct size {
	size_t index; /* of the Service */
	size_t amount, rank;
};

static size_t capacity_measure(const struct lb_kube_service *s, enum lb_kube_measure m)
{
	size_t sum = 0;

	for (size_t i = 0; i < s->rules_count; i++)
		sum += s->rules[i].left_out ? 0 : s->rules[i].size[m];
	return sum;
}

static int capacity_compare(const void *one, const void *other)
{
	const struct size *a = one, *b = other;

	return (a->rank != b->rank ? a->rank < b->rank : a->index < b->index) ? -1 : 1;
}

/* A Service ranks by its amount together with those of the smaller ones in its namespace. */
static void capacity_rank(const struct lb_kube_store *store, struct size *sizes)
{
	json_auto_t *sums = json_object();

	qsort(sizes, store->count, sizeof(*sizes), capacity_compare);
	for (size_t i = 0; i < store->count; i++) {
		const char *namespace = store->services[sizes[i].index]->namespace;

		sizes[i].rank += json_integer_value(json_object_get(sums, namespace));
		json_object_set_new(sums, namespace, json_integer(sizes[i].rank));
	}
	qsort(sizes, store->count, sizeof(*sizes), capacity_compare);
}

static void capacity_fit_one(const struct lb_kube_store *store, enum lb_kube_measure m)
{
	LB_AUTO_FREE struct size *sizes = lb_kube_must(calloc(store->count + 1, sizeof(*sizes)));
	const struct lb_kube_capacity *c = &lb_kube_capacities[m];
	size_t sum = 0;

	for (size_t i = 0; i < store->count; i++) {
		const size_t amount = capacity_measure(store->services[i], m);

		sizes[i] = (struct size){i, amount, amount};
		sum += amount;
	}
	if (sum > c->limit)
		capacity_rank(store, sizes);
	for (size_t i = store->count; sum > c->limit && i--; sum -= sizes[i].amount) {
		struct lb_kube_service *s = store->services[sizes[i].index];

		for (size_t r = 0; r < s->rules_count; r++)
			s->rules[r].left_out = true;
		lb_kube_complain(s, LB_KUBE_STEP_HOST, "TooLarge",
				 "%s has too many %s, and leaves out the largest Services",
				 lb_kube_host_name(store->options), c->what);
	}
}

void lb_kube_capacity_fit(const struct lb_kube_store *store)
{
	for (int m = 0; m < LB_KUBE_MEASURES; m++)
		capacity_fit_one(store, m);
}
