/* SPDX-License-Identifier: MIT */
/* See rate_limit.h. A connection that is refused must never cost a token. */
#include "rule/limits/rate_limit.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/random.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "rule/limits/client_key.h"

#define WAYS   8u
#define SETS   131072u /* a power of two */
#define GROUP  64u     /* sets in a group; groups that never held a client are skipped */
#define SECOND 1000000000ull

struct key {
	uint8_t bytes[16]; /* lb_client_key() */
};

struct client {
	struct key key;
	uint64_t full_ns;
};

struct lb_rate_limit {
	pthread_mutex_t lock;
	struct lb_rate client_rate, rule_rate;
	struct lb_rate_limit_config config;
	/* If nodes share the limits, <client_rate> and <rule_rate> are this node's part of them. */
	struct lb_limits *limits; /* NULL: the limits are not shared */
	/* number of nodes that the limits are divided by */
	uint32_t nodes;
	struct lb_share_label label;
	uint64_t rule_full_ns;
	uint64_t seed;
	uint64_t evicted;        /* atomic */
	bool used[SETS / GROUP]; /* atomic; by group: whether it has ever held a client */
	/* SETS * WAYS entries, from mmap(): a page that never held a client takes no memory. */
	struct client *clients;
};

#define TABLE_BYTES ((size_t)SETS * WAYS * sizeof(struct client))

/* Returns the part of a limit that each of <nodes> nodes gets. */
static struct lb_rate rate_of(uint32_t per_second, uint32_t burst, uint32_t nodes)
{
	struct lb_rate r = {};

	if (!per_second)
		return r;
	r.token_ns = MAX((SECOND * nodes + per_second / 2) / per_second, 1);
	/*
	 * A node has fewer tokens, and each takes longer, so the bucket fills in the same time as
	 * that of all nodes together. It holds at least one token.
	 */
	r.burst_ns =
		(uint64_t)((unsigned __int128)r.token_ns * (burst ? burst : per_second) / nodes);
	r.burst_ns = MAX(r.burst_ns, r.token_ns);
	return r;
}

/*
 * Returns the set of entries in which the client <key> may be. The hash has a secret seed, so that
 * no client can choose which others share its set.
 */
static struct client *rate_set_of(const struct lb_rate_limit *l, const struct key *key)
{
	struct {
		uint64_t seed;
		struct key key;
	} seeded = {l->seed, *key};

	return &l->clients[(lb_hash(&seeded, sizeof(seeded)) & (SETS - 1)) * WAYS];
}

/*
 * Returns the entry of the client. If it has none, returns the entry to replace: the one in its set
 * with the fullest bucket.
 */
static struct client *rate_find(struct lb_rate_limit *l, const struct key *key)
{
	struct client *set = rate_set_of(l, key), *least = set;

	for (uint32_t i = 0; i < WAYS; i++) {
		if (set[i].full_ns && !memcmp(&set[i].key, key, sizeof(*key)))
			return &set[i];
		if (set[i].full_ns < least->full_ns)
			least = &set[i];
	}
	return least;
}

static void rate_keep(struct lb_rate_limit *l, struct client *c, const struct key *key,
		      uint64_t full_ns, uint64_t now_ns)
{
	__atomic_store_n(&l->used[(size_t)(c - l->clients) / WAYS / GROUP], true, __ATOMIC_RELAXED);
	if (c->full_ns > now_ns && memcmp(&c->key, key, sizeof(*key)) != 0)
		__atomic_fetch_add(&l->evicted, 1, __ATOMIC_RELAXED);
	c->key = *key;
	__atomic_store_n(&c->full_ns, full_ns, __ATOMIC_RELAXED);
}

/* --- limits that nodes share ------------------------------------------------------------------ */

static uint64_t rate_lacks(const struct lb_rate *r, uint64_t full_ns, uint64_t now_ns)
{
	if (full_ns <= now_ns)
		return 0;
	return (uint64_t)((unsigned __int128)(full_ns - now_ns) * LB_SHARE_TOKEN / r->token_ns);
}

static struct lb_share_limit rate_limit_of(uint32_t per_second, uint32_t burst)
{
	return (struct lb_share_limit){per_second, burst ? burst : per_second};
}

static struct lb_limits_ask rate_ask_of(uint32_t per_second, uint32_t burst,
					const struct lb_rate *r, uint64_t full_ns, uint64_t now_ns)
{
	return (struct lb_limits_ask){
		.share.limit = rate_limit_of(per_second, burst),
		.share.lacks = rate_lacks(r, full_ns, now_ns),
		.has = lb_rate_next_ns(r, full_ns, now_ns) == now_ns,
	};
}

static void rate_name(struct lb_limits_ask *ask, const struct lb_share_label *label)
{
	ask->share.key = lb_share_key(label);
	ask->share.label = label;
}

/* Returns <full_ns>, but at most that of an empty bucket. */
static uint64_t rate_bounded(const struct lb_rate *r, uint64_t full_ns, uint64_t now_ns)
{
	return MIN(full_ns, now_ns + r->burst_ns);
}

/*
 * Returns <full_ns> after one more token. Quota of other nodes may let in more connections than
 * this node's own bucket has tokens; that bucket is then empty.
 */
static uint64_t rate_spent(const struct lb_rate *r, uint64_t full_ns, uint64_t now_ns)
{
	return rate_bounded(r, lb_rate_taken(r, full_ns, now_ns), now_ns);
}

static enum lb_rate_limit_verdict rate_take_shared(struct lb_rate_limit *l, const struct key *key,
						   uint64_t now_ns, uint64_t *until_ns)
{
	const struct lb_rate *client = &l->client_rate, *rule = &l->rule_rate;
	struct client *c = rate_find(l, key);
	uint64_t full_ns = memcmp(&c->key, key, sizeof(*key)) ? 0 : c->full_ns, until_us;
	struct lb_share_label label = l->label;
	struct lb_limits_ask asks[2];
	size_t count = 0, got;

	memcpy(label.addr, key->bytes, sizeof(label.addr));
	asks[count] = rate_ask_of(l->config.connections_per_second, l->config.burst, client,
				  full_ns, now_ns);
	rate_name(&asks[count++], &label);
	if (rule->token_ns) {
		asks[count] = rate_ask_of(l->config.rule_connections_per_second,
					  l->config.rule_burst, rule, l->rule_full_ns, now_ns);
		rate_name(&asks[count++], &l->label);
	}
	got = lb_limits_take(l->limits, asks, count, now_ns / 1000, &until_us);
	if (got < count) {
		*until_ns = until_us * 1000;
		return got ? LB_RATE_LIMIT_RULE : LB_RATE_LIMIT_CLIENT;
	}
	rate_keep(l, c, key, rate_spent(client, full_ns, now_ns), now_ns);
	if (rule->token_ns)
		l->rule_full_ns = rate_spent(rule, l->rule_full_ns, now_ns);
	return LB_RATE_LIMIT_TAKEN;
}

void lb_rate_limit_missed(struct lb_rate_limit *l, const struct lb_addr *client,
			  enum lb_rate_limit_verdict verdict, uint32_t count)
{
	struct lb_share_label label;
	struct lb_limits_ask ask = {};

	if (!count)
		return;
	pthread_mutex_lock(&l->lock);
	label = l->label;
	if (verdict == LB_RATE_LIMIT_CLIENT)
		lb_client_key(client, l->config.ipv6_prefix, label.addr);
	rate_name(&ask, &label);
	if (l->limits)
		lb_limits_missed(l->limits, &ask.share, count);
	pthread_mutex_unlock(&l->lock);
}

void lb_rate_limit_name(struct lb_rate_limit *l, const uint8_t key[16], uint64_t now_ns)
{
	const struct lb_rate_limit_config *c = &l->config;
	struct lb_share_label label;
	struct lb_limits_ask ask = {};

	pthread_mutex_lock(&l->lock);
	label = l->label;
	if (key)
		memcpy(label.addr, key, sizeof(label.addr));
	rate_name(&ask, &label);
	ask.share.limit = key ? rate_limit_of(c->connections_per_second, c->burst)
			      : rate_limit_of(c->rule_connections_per_second, c->rule_burst);
	if (l->limits && ask.share.limit.most)
		lb_limits_name(l->limits, &ask.share, now_ns / 1000);
	pthread_mutex_unlock(&l->lock);
}

/* --- limits of this node alone ---------------------------------------------------------------- */

/* Whether the bucket <full_ns> has no token. *until_ns then is the time of the next one. */
static bool rate_is_empty(const struct lb_rate *r, uint64_t full_ns, uint64_t now_ns,
			  uint64_t *until_ns)
{
	uint64_t next = r->token_ns ? lb_rate_next_ns(r, full_ns, now_ns) : now_ns;

	if (next > now_ns)
		*until_ns = next;
	return next > now_ns;
}

static enum lb_rate_limit_verdict rate_verdict(const struct lb_rate_limit *l,
					       struct lb_rate_limit_buckets full, uint64_t now_ns,
					       uint64_t *until_ns)
{
	if (rate_is_empty(&l->client_rate, full.client_ns, now_ns, until_ns))
		return LB_RATE_LIMIT_CLIENT;
	if (rate_is_empty(&l->rule_rate, full.rule_ns, now_ns, until_ns))
		return LB_RATE_LIMIT_RULE;
	return LB_RATE_LIMIT_TAKEN;
}

static enum lb_rate_limit_verdict rate_take(struct lb_rate_limit *l, const struct key *key,
					    uint64_t now_ns, uint64_t *until_ns)
{
	struct client *c = rate_find(l, key);
	const struct lb_rate_limit_buckets full = {
		memcmp(&c->key, key, sizeof(*key)) ? 0 : c->full_ns, l->rule_full_ns};
	enum lb_rate_limit_verdict verdict = rate_verdict(l, full, now_ns, until_ns);

	if (verdict != LB_RATE_LIMIT_TAKEN)
		return verdict;
	if (l->rule_rate.token_ns)
		l->rule_full_ns = lb_rate_taken(&l->rule_rate, full.rule_ns, now_ns);
	if (l->client_rate.token_ns)
		rate_keep(l, c, key, lb_rate_taken(&l->client_rate, full.client_ns, now_ns),
			  now_ns);
	return verdict;
}

/* --- rates ------------------------------------------------------------------------------------ */

/*
 * Converts <full_ns> from one rate to another. The bucket lacks as many tokens as before, but at
 * most all of its new size.
 */
static uint64_t rate_converted(uint64_t full_ns, const struct lb_rate *from,
			       const struct lb_rate *to, uint64_t now_ns)
{
	unsigned __int128 lacks;

	if (full_ns <= now_ns || !from->token_ns || !to->token_ns)
		return 0;
	lacks = (unsigned __int128)(full_ns - now_ns) * to->token_ns / from->token_ns;
	return now_ns + (lacks < to->burst_ns ? (uint64_t)lacks : to->burst_ns);
}

static void rate_convert(struct lb_rate_limit *l, const struct lb_rate *from,
			 const struct lb_rate *to, uint64_t now_ns)
{
	for (uint32_t g = 0; g < SETS / GROUP; g++) {
		struct client *c = &l->clients[(size_t)g * GROUP * WAYS];

		for (uint32_t i = 0; l->used[g] && i < GROUP * WAYS; i++)
			__atomic_store_n(&c[i].full_ns,
					 rate_converted(c[i].full_ns, from, to, now_ns),
					 __ATOMIC_RELAXED);
	}
}

static void rate_set_rates(struct lb_rate_limit *l, uint64_t now_ns)
{
	const struct lb_rate_limit_config *c = &l->config;
	struct lb_rate client, rule;

	l->nodes = l->limits ? lb_limits_size(l->limits) : 1;
	client = rate_of(c->connections_per_second, c->burst, l->nodes);
	rule = rate_of(c->rule_connections_per_second, c->rule_burst, l->nodes);
	if (client.token_ns != l->client_rate.token_ns ||
	    client.burst_ns != l->client_rate.burst_ns)
		rate_convert(l, &l->client_rate, &client, now_ns);
	l->rule_full_ns = rate_converted(l->rule_full_ns, &l->rule_rate, &rule, now_ns);
	l->client_rate = client;
	l->rule_rate = rule;
}

void lb_rate_limit_set(struct lb_rate_limit *l, const struct lb_rate_limit_config *config,
		       uint64_t now_ns)
{
	pthread_mutex_lock(&l->lock);
	l->config = *config;
	rate_set_rates(l, now_ns);
	pthread_mutex_unlock(&l->lock);
}

void lb_rate_limit_share(struct lb_rate_limit *l, struct lb_limits *limits, const char *rule,
			 uint64_t now_ns)
{
	pthread_mutex_lock(&l->lock);
	l->limits = limits;
	(void)snprintf(l->label.rule, sizeof(l->label.rule), "%s", rule);
	rate_set_rates(l, now_ns);
	pthread_mutex_unlock(&l->lock);
}

enum lb_rate_limit_verdict lb_rate_limit_take(struct lb_rate_limit *l, const struct lb_addr *client,
					      uint64_t now_ns, uint64_t *until_ns)
{
	enum lb_rate_limit_verdict verdict;
	struct key key = {0};

	pthread_mutex_lock(&l->lock);
	lb_client_key(client, l->config.ipv6_prefix, key.bytes);
	if (l->limits) {
		if (lb_limits_size(l->limits) != l->nodes)
			rate_set_rates(l, now_ns);
		verdict = rate_take_shared(l, &key, now_ns, until_ns);
	} else {
		verdict = rate_take(l, &key, now_ns, until_ns);
	}
	pthread_mutex_unlock(&l->lock);
	return verdict;
}

enum lb_rate_limit_verdict lb_rate_limit_foresee(struct lb_rate_limit *l,
						 const struct lb_addr *client,
						 struct lb_rate_limit_buckets elsewhere,
						 uint64_t now_ns, uint64_t *until_ns)
{
	struct lb_rate_limit_buckets full = elsewhere;
	enum lb_rate_limit_verdict verdict;
	const struct client *c;
	struct key key = {0};

	pthread_mutex_lock(&l->lock);
	lb_client_key(client, l->config.ipv6_prefix, key.bytes);
	c = rate_find(l, &key);
	if (!memcmp(&c->key, &key, sizeof(key)))
		full.client_ns = MAX(full.client_ns, c->full_ns);
	full.rule_ns = MAX(full.rule_ns, l->rule_full_ns);
	verdict = rate_verdict(l, full, now_ns, until_ns);
	pthread_mutex_unlock(&l->lock);
	return verdict;
}

void lb_rate_limit_rates(struct lb_rate_limit *l, struct lb_rate *client, struct lb_rate *rule)
{
	pthread_mutex_lock(&l->lock);
	*client = rate_of(l->config.connections_per_second, l->config.burst, 1);
	*rule = rate_of(l->config.rule_connections_per_second, l->config.rule_burst, 1);
	pthread_mutex_unlock(&l->lock);
}

/* --- creating, saving and restoring ----------------------------------------------------------- */

int lb_rate_limit_new(struct lb_rate_limit **ret, const struct lb_rate_limit_config *config)
{
	LB_AUTO_FREE struct lb_rate_limit *l = calloc(1, sizeof(*l));
	void *table;

	if (!l)
		return -ENOMEM;
	if (getrandom(&l->seed, sizeof(l->seed), 0) != sizeof(l->seed))
		return -errno;
	table = mmap(NULL, TABLE_BYTES, PROT_READ | PROT_WRITE,
		     MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
	if (table == MAP_FAILED)
		return -errno;
	/*
	 * With huge pages, a single client would take 2 MiB. The table also works if this call
	 * fails.
	 */
	(void)madvise(table, TABLE_BYTES, MADV_NOHUGEPAGE);
	l->clients = table;
	pthread_mutex_init(&l->lock, NULL);
	lb_rate_limit_set(l, config, 0);
	*ret = LB_TAKE_PTR(l);
	return 0;
}

void lb_rate_limit_free(struct lb_rate_limit **l)
{
	if (!*l)
		return;
	munmap((*l)->clients, TABLE_BYTES);
	pthread_mutex_destroy(&(*l)->lock);
	free(*l);
	*l = NULL;
}

/*
 * Copies the buckets that are not full to <to>, unless it is NULL. Returns their number. Under the
 * lock.
 */
static size_t rate_save(const struct lb_rate_limit *l, uint64_t now_ns,
			struct lb_rate_limit_record *to)
{
	size_t n = 0;

	for (uint32_t g = 0; g < SETS / GROUP; g++) {
		const struct client *c = &l->clients[(size_t)g * GROUP * WAYS];

		for (uint32_t i = 0; l->used[g] && i < GROUP * WAYS; i++) {
			if (c[i].full_ns <= now_ns)
				continue;
			if (to) {
				memcpy(to[n].key, c[i].key.bytes, sizeof(to[n].key));
				to[n].full_ns = c[i].full_ns;
			}
			n++;
		}
	}
	return n;
}

int lb_rate_limit_save(struct lb_rate_limit *l, uint64_t now_ns, struct lb_rate_limit_record **ret,
		       size_t *count)
{
	struct lb_rate_limit_record *all;
	size_t n;

	pthread_mutex_lock(&l->lock);
	n = rate_save(l, now_ns, NULL);
	all = calloc(n + 1, sizeof(*all));
	if (all) {
		(void)rate_save(l, now_ns, all);
		if (l->rule_full_ns > now_ns)
			all[n++].full_ns = l->rule_full_ns;
	}
	pthread_mutex_unlock(&l->lock);
	if (!all)
		return -ENOMEM;
	*ret = all;
	*count = n;
	return 0;
}

void lb_rate_limit_restore(struct lb_rate_limit *l, const struct lb_rate_limit_record *record,
			   uint64_t now_ns)
{
	static const struct key all = {{0}};
	struct client *c;
	struct key key;
	uint64_t full;

	memcpy(key.bytes, record->key, sizeof(key.bytes));
	pthread_mutex_lock(&l->lock);
	if (!memcmp(&key, &all, sizeof(all))) {
		full = l->rule_rate.token_ns ? rate_bounded(&l->rule_rate, record->full_ns, now_ns)
					     : 0;
		l->rule_full_ns = MAX(l->rule_full_ns, full);
	} else if (l->client_rate.token_ns) {
		c = rate_find(l, &key);
		full = rate_bounded(&l->client_rate, record->full_ns, now_ns);
		if (full > now_ns && (memcmp(&c->key, &key, sizeof(key)) || full > c->full_ns))
			rate_keep(l, c, &key, full, now_ns);
	}
	pthread_mutex_unlock(&l->lock);
}

void lb_rate_limit_lend(struct lb_rate_limit *l, const uint8_t key[16], uint64_t now_ns,
			void (*change)(void *arg, uint64_t *full_ns), void *arg)
{
	struct client *c;
	uint64_t full_ns;
	struct key own;
	bool known;

	memcpy(own.bytes, key, sizeof(own.bytes));
	pthread_mutex_lock(&l->lock);
	c = rate_find(l, &own);
	known = !memcmp(&c->key, &own, sizeof(own));
	full_ns = known ? c->full_ns : 0;
	change(arg, &full_ns);
	if (known || full_ns > now_ns)
		rate_keep(l, c, &own, full_ns, now_ns);
	pthread_mutex_unlock(&l->lock);
}

uint32_t lb_rate_limit_clients(const struct lb_rate_limit *l, uint64_t now_ns)
{
	uint32_t n = 0;

	for (uint32_t g = 0; g < SETS / GROUP; g++) {
		const struct client *c = &l->clients[(size_t)g * GROUP * WAYS];

		if (!__atomic_load_n(&l->used[g], __ATOMIC_RELAXED))
			continue;
		for (uint32_t i = 0; i < GROUP * WAYS; i++)
			n += __atomic_load_n(&c[i].full_ns, __ATOMIC_RELAXED) > now_ns;
	}
	return n;
}

uint32_t lb_rate_limit_clients_max(void)
{
	return SETS * WAYS;
}

uint64_t lb_rate_limit_evicted(const struct lb_rate_limit *l)
{
	return __atomic_load_n(&l->evicted, __ATOMIC_RELAXED);
}
