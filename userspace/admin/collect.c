/* SPDX-License-Identifier: MIT */
/*
 * See collect.h. collect_visit() runs in the workers: it must never wait, and should rarely
 * allocate.
 */
#include "admin/collect.h"

#include <errno.h>
#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "admin/flow_details.h"
#include "flow/visit.h"

#define CHUNK_FLOWS 256u
/* Keeping a snapshot looks up four names. */
#define PRICE_OF_KEEPING (4 * LB_FLOW_PRICE_OF_LOOK)

struct chunk {
	struct chunk *next;
	uint32_t count;
	struct lb_flow_snapshot flows[CHUNK_FLOWS];
};

/* The snapshots that one worker has taken. */
struct share {
	struct chunk *last;
	void *names; /* tsearch(3) tree: names of rules and backends, each stored once */
	uint64_t missing;
	json_t *details; /* of the flow that the request names by its id */
};

struct lb_collection {
	struct lb_admin_job *job;
	const struct lb_admin_request *request;
	bool legs;
	struct lb_flow_visit visit;
	struct lb_flow_snapshot **sorted;
	uint32_t room; /* atomic: number of flows that may still be collected */
	uint32_t shares_count;
	struct share shares[];
};

static int collect_compare_names(const void *a, const void *b)
{
	return strcmp(a, b);
}

/* Returns a copy of <name> that lives as long as the collection. NULL: out of memory. */
static const char *collect_keep_name(struct share *share, const char *name)
{
	char **found = tfind(name, &share->names, collect_compare_names);
	char *copy;

	if (found)
		return *found;
	copy = strdup(name);
	if (copy && tsearch(copy, &share->names, collect_compare_names))
		return copy;
	free(copy);
	return NULL;
}

/* --- in the workers --------------------------------------------------------------------------- */

static bool collect_is_from(const struct lb_admin_request *r, const struct lb_addr *client)
{
	struct lb_prefix one = {.family = client->sa.sa_family};

	if (r->client_port && r->client_port != lb_addr_port(client))
		return false;
	if (one.family == AF_INET) {
		one.in4 = client->in4.sin_addr;
		one.bits = 32;
	} else {
		one.in6 = client->in6.sin6_addr;
		one.bits = 128;
	}
	return lb_prefix_contains(&r->client, &one);
}

/* <name> may be NULL. */
static bool collect_is(const char *wanted, const char *name)
{
	return name && !strcmp(wanted, name);
}

bool lb_admin_is_wanted(const struct lb_admin_request *r, const struct lb_flow_snapshot *f)
{
	if (r->flow && r->flow != f->id)
		return false;
	if (r->rule && strcmp(r->rule, f->rule) != 0 && (!f->of || strcmp(r->rule, f->of) != 0))
		return false;
	if (r->backend && !collect_is(r->backend, f->backend) &&
	    !collect_is(r->backend, f->backend_name))
		return false;
	if (r->by_carrier && f->carrier != r->carrier)
		return false;
	return !r->by_client || collect_is_from(r, &f->client);
}

static struct lb_flow_snapshot *collect_next_snapshot(struct lb_collection *c, struct share *share)
{
	struct chunk *chunk = share->last;

	if (!chunk || chunk->count == CHUNK_FLOWS) {
		uint32_t room = __atomic_load_n(&c->room, __ATOMIC_RELAXED);

		do
			if (room < CHUNK_FLOWS)
				return NULL;
		while (!__atomic_compare_exchange_n(&c->room, &room, room - CHUNK_FLOWS, false,
						    __ATOMIC_RELAXED, __ATOMIC_RELAXED));
		chunk = malloc(sizeof(*chunk));
		if (!chunk)
			return NULL;
		chunk->next = share->last;
		chunk->count = 0;
		share->last = chunk;
	}
	return &chunk->flows[chunk->count];
}

static void collect_keep(struct lb_collection *c, struct share *share,
			 const struct lb_flow_snapshot *f)
{
	struct lb_flow_snapshot *kept = collect_next_snapshot(c, share);
	const char *rule = collect_keep_name(share, f->rule);
	const char *of = f->of ? collect_keep_name(share, f->of) : NULL;
	const char *backend = f->backend ? collect_keep_name(share, f->backend) : NULL;
	const char *name = f->backend_name ? collect_keep_name(share, f->backend_name) : NULL;

	if (!kept || !rule || (f->of && !of) || (f->backend && !backend) ||
	    (f->backend_name && !name)) {
		share->missing++;
		return;
	}
	*kept = *f;
	kept->rule = rule;
	kept->of = of;
	kept->backend = backend;
	kept->backend_name = name;
	share->last->count++;
}

static void collect_visit(void *arg, const struct lb_flow_ref *flow)
{
	struct lb_collection *c = arg;
	struct share *share = &c->shares[flow->store->worker];
	struct lb_flow_snapshot f;

	lb_flow_snapshot(flow, &f);
	if (!lb_admin_is_wanted(c->request, &f))
		return;
	/*
	 * Reading from sockets needs system calls, so it is done only for flows that the request
	 * selects.
	 */
	if (c->legs)
		lb_flow_ask(flow, &f);
	if (c->request->flow && !share->details)
		share->details = lb_admin_flow_details(flow);
	collect_keep(c, share, &f);
	flow->at->spent += PRICE_OF_KEEPING;
}

static void collect_done(void *arg)
{
	struct lb_collection *c = arg;

	lb_admin_job_back(c->job);
}

/* --- in the admin's thread -------------------------------------------------------------------- */

int lb_admin_collect(struct lb_collection **ret, struct lb_admin_job *job, bool legs,
		     void (*next)(struct lb_admin_job *job))
{
	uint32_t count = job->opts->workers_count;
	struct lb_collection *c = calloc(1, sizeof(*c) + count * sizeof(c->shares[0]));

	if (!c)
		return -ENOMEM;
	c->job = job;
	c->request = &job->request;
	c->legs = legs;
	/*
	 * Workers reserve whole chunks, and the last chunk of each may stay almost empty. So there
	 * is one more chunk for every worker.
	 */
	c->room = LB_ADMIN_FLOWS_MAX + count * CHUNK_FLOWS;
	c->shares_count = count;
	*ret = c;
	lb_admin_job_defer(job, next);
	lb_flow_visit_start(&c->visit, job->opts->stores,
			    (struct lb_flow_visitor){.visit = collect_visit, .arg = c},
			    collect_done);
	return 0;
}

static int collect_compare_ids(const void *a, const void *b)
{
	const struct lb_flow_snapshot *const *x = a, *const *y = b;

	return ((*x)->id > (*y)->id) - ((*x)->id < (*y)->id);
}

int lb_collection_flows(struct lb_collection *c, struct lb_flow_snapshot ***ret, size_t *count,
			uint64_t *missing)
{
	size_t all = 0, n = 0;

	*missing = 0;
	for (uint32_t i = 0; i < c->shares_count; i++) {
		*missing += c->shares[i].missing;
		for (const struct chunk *k = c->shares[i].last; k; k = k->next)
			all += k->count;
	}
	c->sorted = calloc(all + 1, sizeof(struct lb_flow_snapshot *));
	if (!c->sorted)
		return -ENOMEM;
	for (uint32_t i = 0; i < c->shares_count; i++)
		for (struct chunk *k = c->shares[i].last; k; k = k->next)
			for (uint32_t f = 0; f < k->count; f++)
				c->sorted[n++] = &k->flows[f];
	qsort(c->sorted, n, sizeof(struct lb_flow_snapshot *), collect_compare_ids);
	/* A flow is found twice when it became a graft during the collection. */
	*count = 0;
	for (size_t i = 0; i < n; i++)
		if (!i || c->sorted[i]->id != c->sorted[i - 1]->id)
			c->sorted[(*count)++] = c->sorted[i];
	*ret = c->sorted;
	return 0;
}

json_t *lb_collection_details(const struct lb_collection *c)
{
	for (uint32_t i = 0; i < c->shares_count; i++)
		if (c->shares[i].details)
			return c->shares[i].details;
	return NULL;
}

static void collect_chunks_free(struct chunk *chunk)
{
	while (chunk) {
		struct chunk *next = chunk->next;

		free(chunk);
		chunk = next;
	}
}

void lb_collection_free(struct lb_collection **pc)
{
	struct lb_collection *c = *pc;

	if (!c)
		return;
	*pc = NULL;
	lb_flow_visit_wait(&c->visit);
	for (uint32_t i = 0; i < c->shares_count; i++) {
		collect_chunks_free(c->shares[i].last);
		json_decref(c->shares[i].details);
		tdestroy(c->shares[i].names, free);
	}
	free(c->sorted);
	free(c);
}
