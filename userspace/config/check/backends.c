/* SPDX-License-Identifier: MIT */
/*
 * Handles backends that a rule lists more than once. Before there was `weight`, people repeated a
 * backend to give it more connections. So such entries become one backend with the sum of their
 * weights. A list must never keep two entries with the same host and port: logs, metrics and lbctl
 * could not tell them apart.
 */
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/name_index.h"
#include "base/unix_addr.h"
#include "config/check/check.h"
#include "config/schema/schema.h"

#define KEY_BYTES    96
#define WEIGHT_MAX   256u
#define HOST_LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-."

static const char *backends_place_of(const struct lb_backend_config *b)
{
	return lb_unix_is_meant(b->addr) ? b->addr : b->host;
}

static int backends_compare(const struct lb_backend_config *a, const struct lb_backend_config *b)
{
	return a->port != b->port ? a->port - b->port
				  : strcmp(backends_place_of(a), backends_place_of(b));
}

/* Orders indexes of <items> by their backends, and those of one backend by themselves. */
static int backends_compare_indexes(const void *one, const void *other, void *items)
{
	const struct lb_backend_config *all = items;
	const uint16_t *a = one, *b = other;
	int order = backends_compare(&all[*a], &all[*b]);

	return order ? order : *a - *b;
}

/* Sets first[i] to the first entry with the same backend as entry <i>; it may be <i> itself. */
static void backends_find_firsts(const struct lb_backend_config *items, size_t count,
				 uint16_t first[LB_BACKENDS_LISTED_MAX])
{
	uint16_t sorted[LB_BACKENDS_LISTED_MAX];

	for (size_t i = 0; i < count; i++)
		sorted[i] = (uint16_t)i;
	qsort_r(sorted, count, sizeof(*sorted), backends_compare_indexes, (void *)items);
	for (size_t i = 0; i < count; i++) {
		bool again = i && !backends_compare(&items[sorted[i - 1]], &items[sorted[i]]);

		first[sorted[i]] = again ? first[sorted[i - 1]] : sorted[i];
	}
}

/* --- checks ----------------------------------------------------------------------------------- */

static bool backends_is_same_string(const char *a, const char *b)
{
	return a && b ? !strcmp(a, b) : a == b;
}

static bool backends_is_same_source(const struct lb_backend_config *a,
				    const struct lb_backend_config *b)
{
	if (a->source_count != b->source_count || a->source_client != b->source_client)
		return false;
	for (size_t i = 0; i < a->source_count; i++)
		if (!lb_addr_equal(&a->source[i], &b->source[i]))
			return false;
	return true;
}

static bool backends_is_set_alike(const struct lb_backend_config *a,
				  const struct lb_backend_config *b)
{
	const struct lb_schema_block *block = lb_schema_find(&lb_schema_rule, "backends")->block;

	return lb_schema_is_key_equal(lb_schema_find(block, "check"), a, b) &&
	       a->drain == b->drain && a->backup == b->backup &&
	       a->max_connections == b->max_connections &&
	       backends_is_same_string(a->name, b->name) &&
	       backends_is_same_string(a->tls_name, b->tls_name) && backends_is_same_source(a, b);
}

/*
 * Reports a `service` without a namespace. The key means the same as `addr`, where "web:80" is the
 * host `web`.
 */
static void backends_check_service(const struct lb_yaml_node *entry, const char *path, size_t i,
				   struct lb_config_notices *notices)
{
	const struct lb_yaml_node *service = lb_yaml_get(entry, "service");
	char key[KEY_BYTES];

	if (!service || service->kind != LB_YAML_SCALAR || strchr(service->text, '/'))
		return;
	snprintf(key, sizeof(key), "%s[%zu].service", path, i);
	lb_config_notices_add(notices, LB_CONFIG_ERROR, service->line, service->column, key,
			      "expected NAMESPACE/NAME:PORT, found \"%.48s\"", service->text);
}

/* Reports a domain that no DNS name can end with. */
static void backends_check_cluster_domain(const struct lb_rule_config *rule, size_t index,
					  const struct lb_yaml_node *node,
					  struct lb_config_notices *notices)
{
	const char *domain = rule->resolve.cluster_domain;
	const struct lb_yaml_node *at = lb_yaml_get(node, "resolve");
	char key[KEY_BYTES];

	if (!domain ||
	    (!domain[strspn(domain, HOST_LETTERS)] && domain[0] != '.' && !strstr(domain, "..")))
		return;
	at = lb_yaml_get(at, "cluster_domain");
	snprintf(key, sizeof(key), "rules[%zu].resolve.cluster_domain", index);
	lb_config_notices_add(notices, LB_CONFIG_ERROR, at->line, at->column, key,
			      "expected a domain such as cluster.local, found \"%.48s\"", domain);
}

/* Scopes in the index of one list. */
static const char backends_hosts, backends_names;

/* Makes an index with the hosts of a list, and room for its names. 0 or -ENOMEM. */
static int backends_index_hosts(struct lb_name_index *index, const struct lb_backend_config *items,
				size_t count)
{
	int err = lb_name_index_init(index, 2 * count);

	for (size_t i = 0; i < count && !err; i++)
		(void)lb_name_index_add(index, &backends_hosts, items[i].host, &items[i]);
	return err;
}

/* Adds the name of <b> to <index>. Returns why lbctl could misread it; NULL: it could not. */
static const char *backends_fault_of_name(struct lb_name_index *index,
					  const struct lb_backend_config *b)
{
	const char *name = b->name;
	struct lb_addr addr;

	if (name[strspn(name, HOST_LETTERS "_")] || name[0] == '-')
		return "may only have letters, digits, \".\", \"_\" and \"-\", and not begin with "
		       "\"-\"";
	if (!lb_addr_parse_host(AF_INET, name, &addr))
		return "is an address, not a name";
	if (backends_compare(lb_name_index_add(index, &backends_names, name, b), b))
		return "is the name of another backend of this rule";
	if (lb_name_index_find(index, &backends_hosts, name) && strcmp(b->host, name) != 0)
		return "is the host of another backend of this rule";
	return NULL;
}

static void backends_check_name(struct lb_name_index *index, const struct lb_backend_config *items,
				size_t i, const struct lb_yaml_node *entry, const char *path,
				struct lb_config_notices *notices)
{
	const char *fault = items[i].name ? backends_fault_of_name(index, &items[i]) : NULL;
	const struct lb_yaml_node *at = lb_yaml_get(entry, "name");
	char key[KEY_BYTES];

	if (!fault)
		return;
	snprintf(key, sizeof(key), "%s[%zu].name", path, i);
	lb_config_notices_add(notices, LB_CONFIG_ERROR, at->line, at->column, key, "\"%s\" %s",
			      items[i].name, fault);
}

static void backends_check_list(const struct lb_backend_config *items, size_t count,
				const struct lb_yaml_node *nodes, const char *path,
				struct lb_config_notices *notices)
{
	uint32_t weights[LB_BACKENDS_LISTED_MAX]; /* so far, at a backend's first entry */
	uint16_t firsts[LB_BACKENDS_LISTED_MAX];
	LB_AUTO(lb_name_index_fini) struct lb_name_index index = {0};

	if (backends_index_hosts(&index, items, count)) {
		notices->out_of_memory = true;
		return;
	}
	backends_find_firsts(items, count, firsts);
	for (size_t i = 0; i < count; i++) {
		const struct lb_yaml_node *at = lb_yaml_at(nodes, i);
		size_t first = firsts[i];
		uint32_t weight = items[i].weight + (first == i ? 0 : weights[first]);
		enum lb_config_severity severity = LB_CONFIG_ERROR;
		const char *text = "it counts as one backend of weight";
		char key[KEY_BYTES];

		weights[first] = weight;
		backends_check_service(at, path, i, notices);
		backends_check_name(&index, items, i, at, path, notices);
		if (first == i)
			continue;
		snprintf(key, sizeof(key), "%s[%zu]", path, i);
		if (!backends_is_set_alike(&items[first], &items[i])) {
			lb_config_notices_add(notices, severity, at->line, at->column, key,
					      "%s is listed before, with other settings: only "
					      "weights may differ",
					      items[i].addr);
			continue;
		}
		if (weight > WEIGHT_MAX)
			text = "the total weight must not exceed 256, but is";
		else
			severity = LB_CONFIG_WARNING;
		lb_config_notices_add(notices, severity, at->line, at->column, key,
				      "%s is listed before: %s %u", items[i].addr, text, weight);
	}
}

void lb_config_check_backends(const struct lb_rule_config *rule, size_t index,
			      const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	char path[KEY_BYTES / 2];

	snprintf(path, sizeof(path), "rules[%zu].backends", index);
	backends_check_cluster_domain(rule, index, node, notices);
	backends_check_list(rule->backends, rule->backends_count, lb_yaml_get(node, "backends"),
			    path, notices);
	for (size_t i = 0; i < rule->sni_count; i++) {
		const struct lb_yaml_node *sni_route =
			lb_yaml_at(lb_yaml_get(node, lb_config_routes_key(rule)), i);

		if (rule->sni[i].has_settings)
			continue;
		snprintf(path, sizeof(path), "rules[%zu].%s[%zu].backends", index,
			 lb_config_routes_key(rule), i);
		backends_check_list(rule->sni[i].backends, rule->sni[i].backends_count,
				    lb_yaml_get(sni_route, "backends"), path, notices);
	}
}

/* --- merging ---------------------------------------------------------------------------------- */

static void backends_merge(struct lb_backend_config *items, size_t *count,
			   const struct lb_schema_block *block)
{
	uint16_t first[LB_BACKENDS_LISTED_MAX];
	size_t kept = 0;

	backends_find_firsts(items, *count, first);
	for (size_t i = 0; i < *count; i++) {
		if (first[i] == i)
			continue;
		items[first[i]].weight += items[i].weight;
		lb_dated_files_fini(&items[i].check.tls_settings.dated);
		lb_schema_free(block, &items[i]);
	}
	for (size_t i = 0; i < *count; i++)
		if (first[i] == i)
			items[kept++] = items[i];
	*count = kept;
}

void lb_config_merge_backends(struct lb_config *config)
{
	const struct lb_schema_block *block = lb_schema_find(&lb_schema_rule, "backends")->block;

	for (size_t i = 0; i < config->rules_count; i++) {
		struct lb_rule_config *rule = &config->rules[i];

		if (rule->is_reused)
			continue;
		backends_merge(rule->backends, &rule->backends_count, block);
		for (size_t j = 0; j < rule->sni_count; j++)
			backends_merge(rule->sni[j].backends, &rule->sni[j].backends_count, block);
	}
}
