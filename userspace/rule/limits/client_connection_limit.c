/* SPDX-License-Identifier: MIT */
/* See client_connection_limit.h. A connection that cannot be counted must never be allowed. */
#include "rule/limits/client_connection_limit.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "rule/limits/client_counts.h"
#include "rule/limits/client_key.h"

struct lb_client_connection_limit {
	pthread_mutex_t lock; /* protects the members below; taken after the lock of <limits> */
	uint32_t max;         /* atomic; UINT32_MAX: no limit */
	struct lb_client_counts counts;
	struct lb_limits *limits; /* atomic; NULL: the limit is not shared */
	uint32_t sharing;         /* how often sharing has begun */
	/*
	 * number of nodes when client_limit_look() last went through all clients; 0: it must do so
	 * again
	 */
	uint32_t told_size;
	struct lb_limits_holder holder;
};

static struct lb_limits *client_limit_limits_of(const struct lb_client_connection_limit *l)
{
	return __atomic_load_n(&l->limits, __ATOMIC_ACQUIRE);
}

static uint32_t client_limit_max_of(const struct lb_client_connection_limit *l)
{
	return __atomic_load_n(&l->max, __ATOMIC_RELAXED);
}

/* --- limits that nodes share ------------------------------------------------------------------ */

static bool client_limit_is_limit(uint32_t max)
{
	return max <= LB_SHARE_LIMIT_MAX;
}

/*
 * Whether a client's <connections> are more than half of <max>, so that sharing must begin. The
 * rest leaves time to get quota from other nodes. Half of <max> is also within this node's own
 * quota after one more node has joined.
 */
static bool client_limit_is_near(uint32_t connections, uint32_t max)
{
	return connections > max / 2;
}

static struct lb_client_connection_limit *client_limit_owner_of(struct lb_limits_holder *h)
{
	return lb_container_of(h, struct lb_client_connection_limit, holder);
}

static struct lb_share_label client_limit_label_of(const struct lb_client_connection_limit *l,
						   const uint8_t key[16])
{
	struct lb_share_label label = {.kind = LB_SHARE_CLIENT_CONNECTIONS};

	memcpy(label.rule, l->holder.rule, sizeof(label.rule));
	memcpy(label.addr, key, sizeof(label.addr));
	return label;
}

static void client_limit_set_share(const struct lb_client_connection_limit *l,
				   const struct lb_addr *client, uint32_t max)
{
	struct lb_client_count *c = lb_client_counts_find(&l->counts, client);

	if (!c)
		return;
	c->max = max;
	c->sharing = l->sharing;
}

static void client_limit_use(struct lb_limits_holder *h, const struct lb_share_label *label,
			     uint32_t max, struct lb_share_use *ret)
{
	struct lb_client_connection_limit *l = client_limit_owner_of(h);
	struct lb_addr addr;

	lb_addr_from_bytes(&addr, label->addr, 0);
	ret->most = client_limit_is_limit(client_limit_max_of(l)) ? client_limit_max_of(l) : 0;
	pthread_mutex_lock(&l->lock);
	client_limit_set_share(l, &addr, max);
	ret->used = lb_client_counts_read(&l->counts, &addr);
	pthread_mutex_unlock(&l->lock);
}

struct announcement {
	const struct lb_client_connection_limit *l;
	struct lb_limits *limits;
	uint64_t now_us;
};

static void client_limit_announce(void *arg, const uint8_t key[16], uint32_t connections)
{
	struct announcement *a = arg;
	struct lb_share_label label = client_limit_label_of(a->l, key);
	const struct lb_share_ask ask = {.key = lb_share_key(&label),
					 .limit.most = client_limit_max_of(a->l),
					 .label = &label};

	(void)lb_limits_follow(
		a->limits, &ask,
		client_limit_is_near(connections, lb_limits_own(a->limits, ask.limit.most)),
		a->now_us);
}

static void client_limit_announce_soon(struct lb_client_connection_limit *l)
{
	pthread_mutex_lock(&l->lock);
	l->told_size = 0;
	pthread_mutex_unlock(&l->lock);
}

/*
 * Calls lb_limits_follow() for all clients if their connections may need to be shared now: sharing
 * has begun, the limit or the number of nodes has changed, connections were adopted, or other nodes
 * have asked for clients that may be among them (<strangers>).
 */
static void client_limit_look(struct lb_limits_holder *h, struct lb_limits *limits, bool strangers,
			      uint64_t now_us)
{
	struct lb_client_connection_limit *l = client_limit_owner_of(h);
	struct announcement a = {l, limits, now_us};
	uint32_t size = lb_limits_size(limits);

	pthread_mutex_lock(&l->lock);
	if ((strangers || l->told_size != size) && client_limit_is_limit(client_limit_max_of(l)))
		lb_client_counts_each(&l->counts, client_limit_announce, &a);
	l->told_size = size;
	pthread_mutex_unlock(&l->lock);
}

struct entry {
	struct lb_client_connection_limit *l;
	const struct lb_addr *client;
};

static enum lb_limits_verdict client_limit_take_shared(void *arg, uint32_t max, bool shared)
{
	struct entry *e = arg;
	uint32_t connections;

	pthread_mutex_lock(&e->l->lock);
	connections = lb_client_counts_add(&e->l->counts, e->client, max);
	if (connections && shared)
		client_limit_set_share(e->l, e->client, max);
	pthread_mutex_unlock(&e->l->lock);
	if (!connections)
		return LB_LIMITS_REFUSED;
	return client_limit_is_near(connections, max) ? LB_LIMITS_NEAR : LB_LIMITS_TAKEN;
}

/*
 * Counts a connection if this node can allow it without asking cluster/limits. That is never so for
 * a client that is new here: other nodes may have leased its quota.
 */
static bool client_limit_take_own(struct lb_client_connection_limit *l, struct lb_limits *limits,
				  const struct lb_addr *client)
{
	uint32_t half = lb_limits_own(limits, client_limit_max_of(l)) / 2;
	const struct lb_client_count *c;
	bool ok;

	pthread_mutex_lock(&l->lock);
	c = lb_client_counts_find(&l->counts, client);
	ok = c &&
	     lb_client_counts_add(&l->counts, client, c->sharing == l->sharing ? c->max : half);
	pthread_mutex_unlock(&l->lock);
	return ok;
}

static bool client_limit_take_among(struct lb_client_connection_limit *l, struct lb_limits *limits,
				    const struct lb_addr *client, uint64_t now_us)
{
	struct entry e = {l, client};
	struct lb_share_label label;
	struct lb_share_ask ask = {.limit.most = client_limit_max_of(l), .label = &label};
	uint8_t key[16];

	if (client_limit_take_own(l, limits, client))
		return true;
	lb_client_key(client, LB_CLIENT_IPV6_PREFIX, key);
	label = client_limit_label_of(l, key);
	ask.key = lb_share_key(&label);
	return lb_limits_connect(limits, &ask, now_us, client_limit_take_shared, &e) !=
	       LB_LIMITS_REFUSED;
}

void lb_client_connection_limit_share(struct lb_client_connection_limit *l,
				      struct lb_limits *limits, const char *rule)
{
	struct lb_limits *before = client_limit_limits_of(l);

	if (limits == before)
		return;
	__atomic_store_n(&l->limits, NULL, __ATOMIC_RELEASE);
	if (before)
		lb_limits_remove_holder(before, &l->holder);
	if (!limits)
		return;
	pthread_mutex_lock(&l->lock);
	l->sharing++;
	l->told_size = 0;
	pthread_mutex_unlock(&l->lock);
	l->holder = (struct lb_limits_holder){.kind = LB_SHARE_CLIENT_CONNECTIONS,
					      .use = client_limit_use,
					      .look = client_limit_look};
	/* The schema keeps a rule's name below this size. */
	(void)snprintf(l->holder.rule, sizeof(l->holder.rule), "%s", rule);
	lb_limits_add_holder(limits, &l->holder);
	__atomic_store_n(&l->limits, limits, __ATOMIC_RELEASE);
}

/* --- the interface ---------------------------------------------------------------------------- */

int lb_client_connection_limit_new(struct lb_client_connection_limit **ret, uint32_t max)
{
	LB_AUTO(lb_client_connection_limit_free)
	struct lb_client_connection_limit *l = calloc(1, sizeof(*l));
	int err;

	if (!l)
		return -ENOMEM;
	pthread_mutex_init(&l->lock, NULL);
	l->max = max;
	err = lb_client_counts_init(&l->counts);
	if (err)
		return err;
	*ret = LB_TAKE_PTR(l);
	return 0;
}

void lb_client_connection_limit_free(struct lb_client_connection_limit **pl)
{
	struct lb_client_connection_limit *l = *pl;

	if (!l)
		return;
	*pl = NULL;
	lb_client_connection_limit_share(l, NULL, NULL);
	lb_client_counts_fini(&l->counts);
	pthread_mutex_destroy(&l->lock);
	free(l);
}

void lb_client_connection_limit_set(struct lb_client_connection_limit *l, uint32_t max)
{
	__atomic_store_n(&l->max, max ? max : UINT32_MAX, __ATOMIC_RELAXED);
	pthread_mutex_lock(&l->lock);
	lb_client_counts_set_limit(&l->counts, max);
	l->told_size = 0;
	pthread_mutex_unlock(&l->lock);
}

void lb_client_connection_limit_set_nat(struct lb_client_connection_limit *l, struct lb_nat *nat,
					uint32_t rule)
{
	pthread_mutex_lock(&l->lock);
	lb_client_counts_set_nat(&l->counts, nat, rule, client_limit_max_of(l));
	pthread_mutex_unlock(&l->lock);
}

static bool client_limit_take(struct lb_client_connection_limit *l, const struct lb_addr *client,
			      uint32_t max)
{
	bool ok;

	pthread_mutex_lock(&l->lock);
	ok = lb_client_counts_add(&l->counts, client, max);
	pthread_mutex_unlock(&l->lock);
	return ok;
}

bool lb_client_connection_limit_take(struct lb_client_connection_limit *l,
				     const struct lb_addr *client, uint64_t now_us)
{
	struct lb_limits *limits = client_limit_limits_of(l);
	uint32_t max = client_limit_max_of(l);

	if (limits && client_limit_is_limit(max))
		return client_limit_take_among(l, limits, client, now_us);
	return client_limit_take(l, client, max);
}

bool lb_client_connection_limit_adopt(struct lb_client_connection_limit *l,
				      const struct lb_addr *client)
{
	client_limit_announce_soon(l);
	return client_limit_take(l, client, UINT32_MAX);
}

/*
 * Whether the cluster has yet to hear of <client>. The kernel may have admitted it by the whole
 * limit, just before sharing began. The caller holds the lock.
 */
static bool client_limit_is_unannounced(const struct lb_client_connection_limit *l,
					const struct lb_addr *client)
{
	const struct lb_client_count *c = lb_client_counts_find(&l->counts, client);
	const struct lb_limits *limits = client_limit_limits_of(l);

	return limits && c && c->sharing != l->sharing &&
	       client_limit_is_near(c->connections, lb_limits_own(limits, client_limit_max_of(l)));
}

bool lb_client_connection_limit_inherit(struct lb_client_connection_limit *l,
					const struct lb_addr *client, uint32_t entry)
{
	bool inherited;

	pthread_mutex_lock(&l->lock);
	inherited = lb_client_counts_inherit(&l->counts, client, entry);
	if (inherited && client_limit_is_unannounced(l, client))
		l->told_size = 0;
	pthread_mutex_unlock(&l->lock);
	return inherited || lb_client_connection_limit_adopt(l, client);
}

void lb_client_connection_limit_release(struct lb_client_connection_limit *l,
					const struct lb_addr *client)
{
	pthread_mutex_lock(&l->lock);
	lb_client_counts_remove(&l->counts, client);
	pthread_mutex_unlock(&l->lock);
}

struct lb_limit_usage lb_client_connection_limit_usage(struct lb_client_connection_limit *l,
						       const struct lb_addr *client)
{
	const struct lb_limits *limits = client_limit_limits_of(l);
	struct lb_limit_usage usage = {.max = client_limit_max_of(l)};
	const struct lb_client_count *c;

	usage.shared = limits && client_limit_is_limit(usage.max);
	pthread_mutex_lock(&l->lock);
	usage.used = lb_client_counts_read(&l->counts, client);
	c = lb_client_counts_find(&l->counts, client);
	if (usage.shared)
		usage.max =
			c && c->sharing == l->sharing ? c->max : lb_limits_own(limits, usage.max);
	pthread_mutex_unlock(&l->lock);
	return usage;
}

size_t lb_client_connection_limit_clients(struct lb_client_connection_limit *l)
{
	size_t n;

	pthread_mutex_lock(&l->lock);
	n = l->counts.table.count;
	pthread_mutex_unlock(&l->lock);
	return n;
}
