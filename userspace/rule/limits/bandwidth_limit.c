/* SPDX-License-Identifier: MIT */
/*
 * See bandwidth_limit.h. Two parties must never share a bucket. A debt is forgiven only when too
 * many idle parties have one, or no bucket is free.
 */
#include "rule/limits/bandwidth_limit.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "base/list.h"
#include "rule/limits/client_table.h"

/*
 * Number of idle parties that are checked for each new flow. A flow that ends may add two, its
 * client and its backend, so this must be more.
 */
#define SWEPT_AT_ONCE 4

struct lb_bandwidth_party {
	struct lb_hash_item client; /* a client's node in the table <clients> */
	struct lb_addr addr;        /* a backend's address; no family: the party is a client */
	struct lb_list in_backends; /* a backend's node in the list <backends> */
	/* node in the list <idle>, while the party has a debt but no flow */
	struct lb_list in_idle;
	uint32_t flows;
	uint32_t bucket[2]; /* indexes of its buckets, by direction */
};

struct lb_bandwidth_limit {
	pthread_mutex_t lock;
	struct lb_buckets *buckets;
	uint64_t client_rate[2], backend_rate[2];
	struct lb_hash_table clients;
	struct lb_list backends;
	struct lb_list idle; /* parties that have a debt but no flow, in no order */
	size_t idle_count;
};

bool lb_bandwidth_limit_is_set(const struct lb_bandwidth_limit_config *c)
{
	return c->enabled && (c->client.upload_per_sec || c->client.download_per_sec ||
			      c->backend.upload_per_sec || c->backend.download_per_sec);
}

uint32_t lb_bandwidth_limit_buckets(size_t backends)
{
	return 2 * ((uint32_t)backends + LB_BANDWIDTH_IDLE_MAX);
}

static void bandwidth_set_rates(struct lb_bandwidth_limit *l,
				const struct lb_bandwidth_limit_config *c)
{
	l->client_rate[0] = c->enabled ? c->client.upload_per_sec : 0;
	l->client_rate[1] = c->enabled ? c->client.download_per_sec : 0;
	l->backend_rate[0] = c->enabled ? c->backend.upload_per_sec : 0;
	l->backend_rate[1] = c->enabled ? c->backend.download_per_sec : 0;
}

static struct lb_bandwidth_party *bandwidth_party_of(struct lb_hash_item *c)
{
	return lb_container_of(c, struct lb_bandwidth_party, client);
}

static struct lb_bandwidth_party *bandwidth_backend_of(struct lb_list *node)
{
	return lb_container_of(node, struct lb_bandwidth_party, in_backends);
}

static void bandwidth_free_client(struct lb_hash_item *c)
{
	free(bandwidth_party_of(c));
}

int lb_bandwidth_limit_new(struct lb_bandwidth_limit **ret, struct lb_buckets *buckets,
			   const struct lb_bandwidth_limit_config *config)
{
	LB_AUTO(lb_bandwidth_limit_free) struct lb_bandwidth_limit *l = calloc(1, sizeof(*l));
	int err;

	if (!l)
		return -ENOMEM;
	pthread_mutex_init(&l->lock, NULL);
	l->buckets = buckets;
	lb_list_init(&l->idle);
	lb_list_init(&l->backends);
	bandwidth_set_rates(l, config);
	err = lb_hash_table_init(&l->clients);
	if (err)
		return err;
	*ret = LB_TAKE_PTR(l);
	return 0;
}

void lb_bandwidth_limit_free(struct lb_bandwidth_limit **pl)
{
	struct lb_bandwidth_limit *l = *pl;

	if (!l)
		return;
	*pl = NULL;
	lb_hash_table_fini(&l->clients, bandwidth_free_client);
	while (!lb_list_empty(&l->backends)) {
		struct lb_bandwidth_party *p = bandwidth_backend_of(l->backends.next);

		lb_list_remove(&p->in_backends);
		free(p);
	}
	pthread_mutex_destroy(&l->lock);
	free(l);
}

static struct lb_bucket *bandwidth_bucket_of(struct lb_bandwidth_limit *l,
					     const struct lb_bandwidth_party *p, unsigned int d)
{
	return lb_buckets_at(l->buckets, p->bucket[d]);
}

static bool bandwidth_owes(struct lb_bandwidth_limit *l, const struct lb_bandwidth_party *p,
			   uint64_t now)
{
	return lb_bucket_owes(bandwidth_bucket_of(l, p, 0), now) ||
	       lb_bucket_owes(bandwidth_bucket_of(l, p, 1), now);
}

static void bandwidth_leave_idle(struct lb_bandwidth_limit *l, struct lb_bandwidth_party *p)
{
	if (!lb_list_empty(&p->in_idle))
		l->idle_count--;
	lb_list_remove(&p->in_idle);
}

/* Frees a party without flows, and its buckets. */
static void bandwidth_forget(struct lb_bandwidth_limit *l, struct lb_bandwidth_party *p)
{
	bandwidth_leave_idle(l, p);
	if (p->addr.sa.sa_family)
		lb_list_remove(&p->in_backends);
	else
		lb_hash_table_remove(&l->clients, &p->client);
	for (unsigned int d = 0; d < 2; d++)
		lb_buckets_put(l->buckets, p->bucket[d]);
	free(p);
}

static struct lb_bandwidth_party *bandwidth_first_idle(struct lb_bandwidth_limit *l)
{
	return lb_container_of(l->idle.next, struct lb_bandwidth_party, in_idle);
}

/*
 * Checks up to <looks> idle parties and frees those without a debt. A party with a debt moves to
 * the end of the list, so that the others are checked soon.
 */
static void bandwidth_sweep(struct lb_bandwidth_limit *l, uint64_t now, size_t looks)
{
	for (; looks && l->idle_count; looks--) {
		struct lb_bandwidth_party *p = bandwidth_first_idle(l);

		if (!bandwidth_owes(l, p, now)) {
			bandwidth_forget(l, p);
			continue;
		}
		lb_list_remove(&p->in_idle);
		lb_list_append(&l->idle, &p->in_idle);
	}
}

/*
 * Makes a party with a bucket for each direction. If no bucket is free, an idle party is freed for
 * it. Returns NULL and sets *err after an error.
 */
static struct lb_bandwidth_party *bandwidth_party_new(struct lb_bandwidth_limit *l,
						      const uint64_t rate[2], int *err)
{
	struct lb_bandwidth_party *p = calloc(1, sizeof(*p));

	if (!p) {
		*err = -ENOMEM;
		return NULL;
	}
	lb_list_init(&p->in_backends);
	lb_list_init(&p->in_idle);
	for (unsigned int d = 0; d < 2; d++) {
		p->bucket[d] = lb_buckets_take(l->buckets);
		if (p->bucket[d] == LB_BUCKET_NONE && l->idle_count) {
			bandwidth_forget(l, bandwidth_first_idle(l));
			p->bucket[d] = lb_buckets_take(l->buckets);
		}
		if (p->bucket[d] == LB_BUCKET_NONE) {
			lb_buckets_put(l->buckets, p->bucket[0]);
			free(p);
			*err = -ENOSPC;
			return NULL;
		}
		lb_bucket_init(bandwidth_bucket_of(l, p, d), rate[d]);
	}
	return p;
}

static struct lb_bandwidth_party *bandwidth_enter_client(struct lb_bandwidth_limit *l,
							 const struct lb_addr *addr, int *err)
{
	struct lb_hash_item *c = lb_client_table_find(&l->clients, addr);
	struct lb_bandwidth_party *p;

	if (!c) {
		p = bandwidth_party_new(l, l->client_rate, err);
		if (!p)
			return NULL;
		lb_client_table_add(&l->clients, &p->client, addr);
	} else {
		p = bandwidth_party_of(c);
	}
	bandwidth_leave_idle(l, p);
	p->flows++;
	return p;
}

static void bandwidth_leave(struct lb_bandwidth_limit *l, struct lb_bandwidth_party *p,
			    uint64_t now)
{
	if (--p->flows)
		return;
	if (!bandwidth_owes(l, p, now)) {
		bandwidth_forget(l, p);
		return;
	}
	if (l->idle_count == LB_BANDWIDTH_IDLE_MAX)
		bandwidth_forget(l, bandwidth_first_idle(l));
	lb_list_append(&l->idle, &p->in_idle);
	l->idle_count++;
}

static struct lb_bandwidth_party *bandwidth_find_backend(struct lb_bandwidth_limit *l,
							 const struct lb_addr *addr)
{
	lb_list_for_each (node, &l->backends)
		if (lb_addr_equal(&bandwidth_backend_of(node)->addr, addr))
			return bandwidth_backend_of(node);
	return NULL;
}

static struct lb_bandwidth_party *bandwidth_enter_backend(struct lb_bandwidth_limit *l,
							  const struct lb_addr *addr, int *err)
{
	struct lb_bandwidth_party *p = bandwidth_find_backend(l, addr);

	if (!p) {
		p = bandwidth_party_new(l, l->backend_rate, err);
		if (!p)
			return NULL;
		p->addr = *addr;
		lb_list_append(&l->backends, &p->in_backends);
	}
	bandwidth_leave_idle(l, p);
	p->flows++;
	return p;
}

int lb_bandwidth_limit_enter(struct lb_bandwidth_limit *l, struct lb_bandwidth_share *share,
			     const struct lb_addr *client, const struct lb_addr *backend,
			     uint64_t now)
{
	struct lb_bandwidth_party *of[LB_BUDGET_BUCKETS] = {};
	int err = 0;

	pthread_mutex_lock(&l->lock);
	bandwidth_sweep(l, now, SWEPT_AT_ONCE);
	of[0] = bandwidth_enter_client(l, client, &err);
	of[1] = of[0] ? bandwidth_enter_backend(l, backend, &err) : NULL;
	if (of[0] && !of[1])
		bandwidth_leave(l, of[0], now);
	pthread_mutex_unlock(&l->lock);
	if (!of[0] || !of[1])
		return err;
	*share = (struct lb_bandwidth_share){.limit = l, .client = of[0], .backend = of[1]};
	for (unsigned int d = 0; d < 2; d++) {
		share->budget[d].own = !lb_buckets_are_shared(l->buckets);
		for (unsigned int i = 0; i < LB_BUDGET_BUCKETS; i++) {
			share->budget[d].index[i] = of[i]->bucket[d];
			share->budget[d].bucket[i] = bandwidth_bucket_of(l, of[i], d);
		}
	}
	return 0;
}

void lb_bandwidth_limit_release(struct lb_bandwidth_share *share, uint64_t now)
{
	struct lb_bandwidth_limit *l = share->limit;

	for (unsigned int d = 0; d < 2; d++)
		lb_budget_return(&share->budget[d]);
	pthread_mutex_lock(&l->lock);
	bandwidth_leave(l, share->client, now);
	bandwidth_leave(l, share->backend, now);
	pthread_mutex_unlock(&l->lock);
}

struct change {
	struct lb_bandwidth_limit *l;
	uint64_t now;
};

static void bandwidth_change_client(struct lb_hash_item *c, void *arg)
{
	const struct change *change = arg;

	for (unsigned int d = 0; d < 2; d++)
		lb_bucket_change(bandwidth_bucket_of(change->l, bandwidth_party_of(c), d),
				 change->l->client_rate[d], change->now);
}

void lb_bandwidth_limit_change(struct lb_bandwidth_limit *l,
			       const struct lb_bandwidth_limit_config *config, uint64_t now)
{
	struct change change = {.l = l, .now = now};

	pthread_mutex_lock(&l->lock);
	bandwidth_set_rates(l, config);
	lb_hash_table_each(&l->clients, bandwidth_change_client, &change);
	lb_list_for_each (node, &l->backends)
		for (unsigned int d = 0; d < 2; d++)
			lb_bucket_change(bandwidth_bucket_of(l, bandwidth_backend_of(node), d),
					 l->backend_rate[d], now);
	pthread_mutex_unlock(&l->lock);
}

size_t lb_bandwidth_limit_clients(struct lb_bandwidth_limit *l, uint64_t now)
{
	size_t n;

	pthread_mutex_lock(&l->lock);
	bandwidth_sweep(l, now, l->idle_count);
	n = l->clients.count;
	pthread_mutex_unlock(&l->lock);
	return n;
}
