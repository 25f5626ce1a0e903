/* SPDX-License-Identifier: MIT */
/*
 * See affinity.h. By default the originals hash a client to a position in the list of servers, so
 * the servers' ports play no part. HAProxy's stick tables know a server by its name, or else by its
 * position.
 */
#include "tools/lb-import/affinity.h"

#include <string.h>

#include "base/hash.h"
#include "tools/lb-import/output.h"
#include "tools/lb-import/remarks.h"

/* A rule or route, with hashes of all its backends that do not depend on their order. */
struct pool {
	struct lb_node *node, *rule, *table;
	bool hashes;
	uint64_t addresses, named_hosts;
	uint64_t hosts, names; /* 0: they do not tell its backends apart */
};

static uint64_t affinity_host_of(const char *address)
{
	return lb_hash(address, strcspn(address, address[0] == '[' ? "]" : ":"));
}

static void affinity_read_backends(struct pool *p, const struct lb_node *backends)
{
	uint64_t *hosts = lb_job_alloc(p->node->from->job, (backends->count + 1) * sizeof(*hosts));
	bool twins = false, unnamed = false;
	size_t count = 0;

	lb_node_each (backend, backends) {
		const char *address = lb_node_get(backend, "addr")->text;
		const struct lb_node *label = lb_node_get(backend, "name");
		uint64_t host = affinity_host_of(address);
		uint64_t name = label ? lb_hash(label->text, strlen(label->text)) : 0;

		lb_job_spend(p->node->from->job, count / 16);
		for (size_t i = 0; i < count; i++)
			twins |= hosts[i] == host;
		hosts[count++] = host;
		unnamed |= !label;
		p->addresses += lb_hash(address, strlen(address));
		p->named_hosts += lb_hash_mix(host ^ name);
		p->hosts += host;
		p->names += name;
	}
	if (twins)
		p->hosts = 0;
	if (unnamed)
		p->names = 0;
}

static void affinity_add(struct lb_array *pools, struct lb_node *rule, struct lb_node *node)
{
	const struct lb_node *balance = lb_node_get(node, "balance");
	const struct lb_node *backends = lb_node_get(node, "backends");
	struct pool *p = lb_job_new(node->from->job, struct pool);

	*p = (struct pool){node, rule, lb_node_get(node, "sticky.table"),
			   balance && !strcmp(balance->text, "source_hash")};
	if (!backends || (!p->table && !p->hashes))
		return;
	affinity_read_backends(p, backends);
	lb_job_push(node->from->job, pools, p);
}

static void affinity_hash(const struct lb_array *pools, const struct pool *p)
{
	bool by_host = false, by_name = false;

	for (size_t i = 0; i < pools->count; i++) {
		const struct pool *other = pools->at[i];

		if (!other->hashes || other->addresses == p->addresses)
			continue;
		by_host |= p->hosts && other->hosts == p->hosts;
		by_name |= p->names && other->names == p->names;
	}
	if (by_host || by_name)
		lb_node_word(p->node, "hash_by", by_host ? "host" : "name");
}

static void affinity_table(const struct lb_array *pools, const struct pool *p)
{
	bool same_hosts = p->hosts, same_names = p->names, same_pairs = true, shared = false;

	for (size_t i = 0; i < pools->count; i++) {
		const struct pool *other = pools->at[i];

		if (other == p || !other->table || strcmp(other->table->text, p->table->text) != 0)
			continue;
		shared = true;
		same_hosts &= other->hosts == p->hosts;
		same_names &= other->names == p->names;
		same_pairs &= other->named_hosts == p->named_hosts;
	}
	if (!shared)
		lb_node_move(p->table, NULL);
	else if (same_names && !(same_hosts && same_pairs))
		lb_node_word(p->node, "hash_by", "name");
	else if (lb_node_get(p->node, "hash_by"))
		lb_node_word(p->node, "hash_by", "host");
	if (shared && !same_hosts && !same_names)
		lb_remark_routing(p->table->from, "the users of this table list different servers, "
						  "which it now knows by their hosts");
}

void lb_affinity(struct lb_job *job)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");
	struct lb_array pools = {0};

	lb_node_each (rule, rules) {
		const struct lb_node *routes = lb_node_get(rule, "routes");

		affinity_add(&pools, rule, rule);
		lb_node_each (route, routes)
			affinity_add(&pools, rule, route);
	}
	for (size_t i = 0; i < pools.count; i++) {
		const struct pool *p = pools.at[i];

		lb_job_spend(job, pools.count);
		job->rule = p->rule;
		if (p->hashes)
			affinity_hash(&pools, p);
		if (p->table)
			affinity_table(&pools, p);
	}
}
