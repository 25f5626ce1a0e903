/* SPDX-License-Identifier: MIT */
/*
 * Decides how long a backend lives. This file never opens a connection, and never frees a backend
 * that is still referenced.
 */
#include "backend/pool.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/identity.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "base/server_addr.h"
#include "base/unix_addr.h"
#include "config/portless.h"
#include "config/probe.h"

#define NO_ROW UINT32_MAX

/* --- entries ---------------------------------------------------------------------------------- */

static void pool_entry_free(struct lb_pool_entry **pe)
{
	struct lb_pool_entry *e = *pe;

	if (!e)
		return;
	*pe = NULL;
	free(e->config.addr);
	free(e->config.host);
	free(e->config.tls_name);
	lb_entry_free_names(e);
	free(e);
}

static int pool_copy_string(char **to, const char *from)
{
	*to = from ? strdup(from) : NULL;
	return from && !*to ? -ENOMEM : 0;
}

static int pool_copy_config(struct lb_backend_config *to, const struct lb_backend_config *from)
{
	*to = *from;
	to->addr = to->name = to->host = to->tls_name = NULL;
	/* Each backend has its own sources: see lb_sources_set(). */
	to->source = NULL;
	to->source_count = 0;
	to->source_client = false;
	/* Health checks read the other keys from the rule. */
	to->check = (struct lb_backend_check_config){.enabled = from->check.enabled};
	if (pool_copy_string(&to->addr, from->addr) || pool_copy_string(&to->host, from->host) ||
	    pool_copy_string(&to->tls_name, from->tls_name))
		return -ENOMEM;
	return 0;
}

int lb_pool_new_entry(struct lb_pool *pool, const struct lb_backend_config *config,
		      struct lb_pool_entry **ret)
{
	LB_AUTO(pool_entry_free) struct lb_pool_entry *e = calloc(1, sizeof(*e));

	if (!e || pool_copy_config(&e->config, config) || lb_entry_rename(e, config->name))
		return -ENOMEM;
	e->pool = pool;
	e->out = config->drain ? LB_BACKEND_DRAINS : 0;
	e->whole_weight = config->weight * LB_WEIGHT_UNIT;
	e->row = NO_ROW;
	e->holders = 1;
	lb_list_init(&e->node);
	lb_causes_init(&e->causes);
	*ret = LB_TAKE_PTR(e);
	return 0;
}

static bool pool_is_same_string(const char *a, const char *b)
{
	return a && b ? !strcmp(a, b) : a == b;
}

bool lb_pool_entry_is(const struct lb_pool_entry *entry, const struct lb_backend_config *config)
{
	const struct lb_backend_config *own = &entry->config;

	return !strcmp(own->addr, config->addr) && !strcmp(own->host, config->host) &&
	       own->port == config->port && pool_is_same_string(own->tls_name, config->tls_name);
}

void lb_pool_list_entry(struct lb_pool_entry *entry)
{
	pthread_mutex_lock(&entry->pool->lock);
	lb_list_append(&entry->pool->entries, &entry->node);
	pthread_mutex_unlock(&entry->pool->lock);
}

/* Returns true if this was the last reference. Under the lock. */
static bool pool_entry_put(struct lb_pool_entry *e)
{
	if (--e->holders)
		return false;
	lb_list_remove(&e->node);
	return true;
}

struct lb_pool_entry *lb_pool_hold_entry(struct lb_pool_entry *e)
{
	pthread_mutex_lock(&e->pool->lock);
	e->holders++;
	pthread_mutex_unlock(&e->pool->lock);
	return e;
}

void lb_pool_put_entry(struct lb_pool_entry *e)
{
	struct lb_pool *pool = e->pool;
	bool last;

	pthread_mutex_lock(&pool->lock);
	last = pool_entry_put(e);
	pthread_mutex_unlock(&pool->lock);
	if (last)
		pool_entry_free(&e);
}

void lb_pool_remove_entry(struct lb_pool_entry *entry)
{
	struct lb_pool *pool = entry->pool;

	pthread_mutex_lock(&pool->lock);
	lb_list_remove(&entry->node);
	entry->row = NO_ROW;
	pthread_mutex_unlock(&pool->lock);
	lb_pool_put_entry(entry);
}

/* --- backends --------------------------------------------------------------------------------- */

/* A host name of 253 characters and a port fit. */
#define NAME_BYTES 260

static struct lb_backend *pool_backend_of(struct lb_list *node)
{
	return lb_container_of(node, struct lb_backend, node);
}

/* Returns the lower one of the rule's limit and the backend's own. 0: no limit. */
static uint32_t pool_limit_of(const struct lb_rule_config *rule, const struct lb_backend_config *b)
{
	uint32_t all = rule->backend_connection_limit, own = b->max_connections;

	if (!all || !own)
		return all ? all : own;
	return all < own ? all : own;
}

static uint64_t pool_next_id(void)
{
	static uint64_t last; /* atomic */

	return __atomic_add_fetch(&last, 1, __ATOMIC_RELAXED);
}

/* Gives <b> the state of a new backend, and the bits <more>. */
static void pool_set_first_state(struct lb_backend *b, const struct lb_rule_config *rule,
				 uint8_t more)
{
	bool awaited = lb_config_awaits_check(rule, b->config);

	__atomic_store_n(&b->awaited, awaited, __ATOMIC_RELEASE);
	__atomic_store_n(&b->out, (uint8_t)(b->entry->out | more | (awaited ? LB_BACKEND_DOWN : 0)),
			 __ATOMIC_RELAXED);
}

int lb_pool_new_backend(struct lb_pool_entry *entry, const struct lb_rule_config *rule,
			const struct lb_addr *addr, bool shared, struct lb_backend **ret)
{
	const struct lb_backend_config *config = &entry->config;
	struct lb_backend *b = calloc(1, sizeof(*b));

	if (!b || (lb_addr_is_unix(addr) && lb_unix_addr_hold(addr, config->addr))) {
		free(b);
		return -ENOMEM;
	}
	b->config = config;
	b->pool = entry->pool;
	b->entry = entry;
	b->addr = *addr;
	b->id = pool_next_id();
	b->has_siblings = shared;
	lb_identity_init(b, rule);
	b->part = 1;
	b->whole_weight = b->weight = entry->whole_weight;
	b->backup = config->backup;
	b->limit = pool_limit_of(rule, config);
	pool_set_first_state(b, rule, 0);
	b->holders = 1;
	lb_list_init(&b->node);
	pthread_mutex_init(&b->network.lock, NULL);
	lb_way_back_init(&b->way_back);
	lb_causes_init(&b->causes);
	lb_causes_follow(b);
	pthread_mutex_lock(&b->pool->lock);
	entry->holders++;
	pthread_mutex_unlock(&b->pool->lock);
	*ret = b;
	return 0;
}

struct lb_backend *lb_pool_find_left(struct lb_pool_entry *entry, const struct lb_addr *addr)
{
	struct lb_pool *pool = entry->pool;
	struct lb_backend *found = NULL;

	pthread_mutex_lock(&pool->lock);
	lb_list_for_each (node, &pool->left) {
		struct lb_backend *b = pool_backend_of(node);

		if (b->entry == entry && lb_addr_equal(&b->addr, addr)) {
			b->holders++;
			found = b;
			break;
		}
	}
	pthread_mutex_unlock(&pool->lock);
	return found;
}

/* Under the lock. A slow start continues from the current weight. */
static void pool_set_whole_weight(struct lb_backend *b, uint32_t whole)
{
	if (b->weight == b->whole_weight || b->weight > whole)
		b->weight = whole;
	b->whole_weight = whole;
}

void lb_pool_rank(struct lb_backend *b, uint32_t part, uint32_t rank)
{
	if (b->part == part && b->rank == rank)
		return;
	pthread_mutex_lock(&b->pool->lock);
	b->part = part;
	b->rank = rank;
	b->backup = rank || b->config->backup;
	pool_set_whole_weight(b, lb_backend_whole_weight(b, b->entry->whole_weight));
	pthread_mutex_unlock(&b->pool->lock);
}

/* Under the lock. */
static void pool_settle(struct lb_backend *b, const struct lb_rule_config *rule,
			const struct lb_backend_config *was)
{
	const struct lb_backend_config *is = &b->entry->config;

	lb_identity_follow(b, rule);
	__atomic_store_n(&b->limit, pool_limit_of(rule, is), __ATOMIC_RELAXED);
	b->backup = b->rank || is->backup;
	if (is->weight != was->weight)
		pool_set_whole_weight(b, lb_backend_whole_weight(b, is->weight * LB_WEIGHT_UNIT));
	if (is->drain && !was->drain)
		__atomic_fetch_or(&b->out, LB_BACKEND_DRAINS, __ATOMIC_RELAXED);
	else if (!is->drain && was->drain)
		__atomic_fetch_and(&b->out, (uint8_t)~LB_BACKEND_DRAINS, __ATOMIC_RELAXED);
	lb_causes_follow(b);
}

void lb_pool_settle(struct lb_pool_entry *entry, const struct lb_rule_config *rule,
		    const struct lb_backend_config *config)
{
	const struct lb_backend_config was = entry->config;
	struct lb_pool *pool = entry->pool;

	(void)lb_entry_rename(entry, config->name);
	pthread_mutex_lock(&pool->lock);
	entry->config.weight = config->weight;
	entry->config.backup = config->backup;
	entry->config.drain = config->drain;
	entry->config.origin = config->origin;
	entry->config.check.enabled = config->check.enabled;
	entry->config.max_connections = config->max_connections;
	if (config->weight != was.weight)
		entry->whole_weight = config->weight * LB_WEIGHT_UNIT;
	if (config->drain != was.drain)
		entry->out = (uint8_t)((entry->out & ~LB_BACKEND_DRAINS) |
				       (config->drain ? LB_BACKEND_DRAINS : 0));
	for (uint32_t i = 0; i < pool->count; i++)
		if (pool->backends[i]->entry == entry)
			pool_settle(pool->backends[i], rule, &was);
	lb_list_for_each (node, &pool->left)
		if (pool_backend_of(node)->entry == entry)
			pool_settle(pool_backend_of(node), rule, &was);
	pthread_mutex_unlock(&pool->lock);
}

/* Under the lock. The backends of a retired rule are still in the set. */
static struct lb_pool_entry *pool_find_removed(struct lb_pool *pool,
					       const struct lb_backend_config *config)
{
	for (uint32_t i = 0; lb_list_empty(&pool->entries) && i < pool->count; i++)
		if (lb_pool_entry_is(pool->backends[i]->entry, config))
			return pool->backends[i]->entry;
	lb_list_for_each (node, &pool->left) {
		struct lb_pool_entry *e = pool_backend_of(node)->entry;

		if (lb_list_empty(&e->node) && lb_pool_entry_is(e, config))
			return e;
	}
	return NULL;
}

struct lb_pool_entry *lb_pool_find_removed(struct lb_pool *pool,
					   const struct lb_backend_config *config)
{
	struct lb_pool_entry *found;

	pthread_mutex_lock(&pool->lock);
	found = pool_find_removed(pool, config);
	if (found)
		found->holders++;
	pthread_mutex_unlock(&pool->lock);
	return found;
}

/* Under the lock. */
static void pool_reset_backend(struct lb_backend *b, const struct lb_rule_config *rule)
{
	b->weight = b->whole_weight = lb_backend_whole_weight(b, b->entry->whole_weight);
	pool_set_first_state(b, rule, b->out & LB_BACKEND_LEFT);
	lb_causes_follow(b);
}

void lb_pool_reset_entry(struct lb_pool_entry *entry, const struct lb_rule_config *rule)
{
	struct lb_pool *pool = entry->pool;

	pthread_mutex_lock(&pool->lock);
	entry->out = entry->config.drain ? LB_BACKEND_DRAINS : 0;
	entry->whole_weight = entry->config.weight * LB_WEIGHT_UNIT;
	for (uint32_t i = 0; i < pool->count; i++)
		if (pool->backends[i]->entry == entry)
			pool_reset_backend(pool->backends[i], rule);
	lb_list_for_each (node, &pool->left)
		if (pool_backend_of(node)->entry == entry)
			pool_reset_backend(pool_backend_of(node), rule);
	pthread_mutex_unlock(&pool->lock);
}

struct lb_backend *lb_pool_hold(struct lb_backend *b)
{
	pthread_mutex_lock(&b->pool->lock);
	b->holders++;
	pthread_mutex_unlock(&b->pool->lock);
	return b;
}

void lb_backend_counts_add(struct lb_backend_counts *to, const struct lb_backend_counts *from)
{
	uint64_t *sums = (uint64_t *)to;
	const uint64_t *parts = (const uint64_t *)from;

	for (size_t i = 0; i < sizeof(*to) / sizeof(*sums); i++)
		sums[i] += __atomic_load_n(&parts[i], __ATOMIC_RELAXED);
}

bool lb_pool_put_locked(struct lb_backend *b)
{
	if (--b->holders)
		return false;
	lb_list_remove(&b->node);
	/* Add the counters under the same lock as the removal, so that no sum ever falls. */
	lb_backend_counts_add(&b->entry->gone, &b->counts);
	lb_backend_counts_add(&b->entry->gone, &b->before);
	if (b->entry->gone_peak < lb_backend_peak(b))
		b->entry->gone_peak = lb_backend_peak(b);
	return true;
}

static void pool_backend_free(struct lb_backend *b)
{
	if (b->unwatch)
		b->unwatch(b->watch);
	lb_sources_free(b);
	lb_server_port_set(&b->server_port, NULL, false);
	lb_server_port_set(&b->check_port, NULL, false);
	if (lb_addr_is_unix(&b->addr))
		lb_unix_addr_put(&b->addr);
	free(b);
}

void lb_pool_free_backend(struct lb_backend *b)
{
	lb_pool_put_entry(b->entry);
	pool_backend_free(b);
}

void lb_pool_put(struct lb_backend **pb)
{
	struct lb_backend *b = *pb;
	pthread_mutex_t *lock;
	bool last;

	if (!b)
		return;
	*pb = NULL;
	lock = &b->pool->lock;
	pthread_mutex_lock(lock);
	last = lb_pool_put_locked(b);
	pthread_mutex_unlock(lock);
	if (last)
		lb_pool_free_backend(b);
}

/* --- the pool --------------------------------------------------------------------------------- */

int lb_pool_new(struct lb_pool **ret)
{
	struct lb_pool *pool = calloc(1, sizeof(*pool));

	if (!pool)
		return -ENOMEM;
	pthread_mutex_init(&pool->lock, NULL);
	for (size_t i = 0; i < LB_ARRAY_SIZE(pool->witnesses); i++)
		pthread_mutex_init(&pool->witnesses[i].lock, NULL);
	lb_list_init(&pool->left);
	lb_list_init(&pool->entries);
	*ret = pool;
	return 0;
}

void lb_pool_free(struct lb_pool **pp)
{
	struct lb_pool *pool = *pp;

	if (!pool)
		return;
	*pp = NULL;
	/* No other thread uses the pool any more, so references do not matter. */
	for (uint32_t i = 0; i < pool->count; i++)
		lb_list_append(&pool->left, &pool->backends[i]->node);
	while (!lb_list_empty(&pool->left)) {
		struct lb_backend *b = pool_backend_of(pool->left.next);

		lb_list_remove(&b->node);
		lb_pool_put_entry(b->entry);
		pool_backend_free(b);
	}
	while (!lb_list_empty(&pool->entries)) {
		struct lb_pool_entry *e =
			lb_container_of(pool->entries.next, struct lb_pool_entry, node);

		lb_list_remove(&e->node);
		pool_entry_free(&e);
	}
	free(pool->backends);
	pthread_mutex_destroy(&pool->lock);
	free(pool);
}

uint64_t lb_backend_served(const struct lb_backend *b)
{
	uint64_t n = __atomic_load_n(&b->served_udp, __ATOMIC_RELAXED);

	for (size_t i = 0; i <= LB_CONNECT_BUCKETS; i++)
		n += __atomic_load_n(&b->counts.connects[i], __ATOMIC_RELAXED);
	return n;
}

/* --- the peak --------------------------------------------------------------------------------- */

void lb_backend_raise_peak(struct lb_backend *b, uint64_t open)
{
	uint64_t peak = __atomic_load_n(&b->peak, __ATOMIC_RELAXED);

	/* A swap fails only if another thread has raised the peak, so this loop ends. */
	while (peak < open && !__atomic_compare_exchange_n(&b->peak, &peak, open, false,
							   __ATOMIC_RELAXED, __ATOMIC_RELAXED))
		;
}

/* A connection that finds <b> full is counted for a moment, but must not show in the peak. */
static uint64_t pool_open_within_limit(const struct lb_backend *b)
{
	uint64_t open = lb_backend_active(b);
	uint32_t limit = __atomic_load_n(&b->limit, __ATOMIC_RELAXED);

	return limit && open > limit ? limit : open;
}

void lb_backend_note_peak(struct lb_backend *b)
{
	lb_backend_raise_peak(b, pool_open_within_limit(b));
}

uint64_t lb_backend_peak(const struct lb_backend *b)
{
	/* Reading takes a sample too, so that a peak that was once shown never falls. */
	lb_backend_note_peak((struct lb_backend *)b);
	return __atomic_load_n(&b->peak, __ATOMIC_RELAXED);
}

/* --- reading ---------------------------------------------------------------------------------- */

int lb_pool_snapshot(struct lb_pool *pool, struct lb_backend ***ret, uint32_t *count)
{
	struct lb_backend **all;
	int err = 0;

	pthread_mutex_lock(&pool->lock);
	all = calloc(pool->count + 1, sizeof(struct lb_backend *));
	if (!all) {
		err = -ENOMEM;
	} else {
		*count = pool->count;
		for (uint32_t i = 0; i < pool->count; i++) {
			all[i] = pool->backends[i];
			all[i]->holders++;
		}
		*ret = all;
	}
	pthread_mutex_unlock(&pool->lock);
	return err;
}

int lb_pool_snapshot_left(struct lb_pool *pool, struct lb_backend ***ret, uint32_t *count)
{
	uint32_t n = 0;

	pthread_mutex_lock(&pool->lock);
	lb_list_for_each (node, &pool->left)
		n++;
	*ret = n ? calloc(n, sizeof(struct lb_backend *)) : NULL;
	*count = *ret ? n : 0;
	for (struct lb_list *node = pool->left.next; *ret && node != &pool->left;
	     node = node->next) {
		(*ret)[--n] = pool_backend_of(node);
		(*ret)[n]->holders++;
	}
	pthread_mutex_unlock(&pool->lock);
	return n ? -ENOMEM : 0; /* n backends are not in the array */
}

void lb_pool_snapshot_free(struct lb_backend ***backends, uint32_t count)
{
	for (uint32_t i = 0; *backends && i < count; i++)
		lb_pool_put(&(*backends)[i]);
	free(*backends);
	*backends = NULL;
}

/* Under the lock. */
static struct lb_backend *pool_find(struct lb_pool *pool, const struct lb_addr *addr)
{
	for (uint32_t i = 0; i < pool->count; i++)
		if (lb_addr_equal(&pool->backends[i]->addr, addr))
			return pool->backends[i];
	lb_list_for_each (node, &pool->left) {
		struct lb_backend *b = pool_backend_of(node);

		if (b->addr.sa.sa_family == addr->sa.sa_family && lb_addr_equal(&b->addr, addr))
			return b;
	}
	return NULL;
}

/* --- for flows that come from another daemon -------------------------------------------------- */

/*
 * Finds a backend at <addr>. lb.yaml may list an address twice: then the entry <name> comes first.
 * Under the lock.
 */
static struct lb_backend *pool_find_named(struct lb_pool *pool, const char *name,
					  const struct lb_addr *addr)
{
	struct lb_backend *found = pool_find(pool, addr);

	for (uint32_t i = 0; i < pool->count; i++) {
		struct lb_backend *b = pool->backends[i];

		if (lb_addr_equal(&b->addr, addr) && !strcmp(b->config->addr, name))
			return b;
	}
	return found;
}

/*
 * Finds the entry <name>, or makes one that is not in pool->entries. Takes a reference. NULL: no
 * memory.
 */
static struct lb_pool_entry *pool_hold_entry(struct lb_pool *pool, const char *name,
					     const struct lb_addr *addr)
{
	struct lb_backend_config config = {
		.addr = (char *)name,
		.host = (char *)name,
		.port = lb_addr_port(addr),
		.weight = 1,
	};
	struct lb_pool_entry *found = NULL;
	char host[NAME_BYTES];

	if (!lb_server_addr_split(name, host, sizeof(host), &config.port))
		config.host = host;
	pthread_mutex_lock(&pool->lock);
	lb_list_for_each (node, &pool->entries) {
		struct lb_pool_entry *e = lb_container_of(node, struct lb_pool_entry, node);

		if (!strcmp(e->config.addr, name)) {
			e->holders++;
			found = e;
			break;
		}
	}
	pthread_mutex_unlock(&pool->lock);
	return found || !lb_pool_new_entry(pool, &config, &found) ? found : NULL;
}

static struct lb_backend *pool_make_left(struct lb_pool *pool, const struct lb_rule_config *rule,
					 const char *name, const struct lb_addr *addr)
{
	struct lb_pool_entry *entry = pool_hold_entry(pool, name, addr);
	struct lb_backend *b = NULL;

	if (!entry)
		return NULL;
	if (!lb_pool_new_backend(entry, rule, addr, true, &b)) {
		pthread_mutex_lock(&pool->lock);
		/* It is never checked, so it must not look as if it had failed. */
		b->out = entry->out | LB_BACKEND_LEFT;
		lb_causes_follow(b);
		lb_list_append(&pool->left, &b->node);
		pthread_mutex_unlock(&pool->lock);
	}
	lb_pool_put_entry(entry);
	return b;
}

struct lb_backend *lb_pool_adopt(struct lb_pool *pool, const struct lb_rule_config *rule,
				 const char *name, const struct lb_addr *addr)
{
	struct lb_addr portless = *addr, numeric;
	char text[LB_ADDR_STR_MAX], host[NAME_BYTES];
	uint16_t port;
	struct lb_backend *b;

	lb_addr_set_port(&portless, 0);
	pthread_mutex_lock(&pool->lock);
	b = pool_find_named(pool, name, addr) ?: pool_find_named(pool, name, &portless);
	if (b)
		b->holders++;
	pthread_mutex_unlock(&pool->lock);
	if (b)
		return b;
	if (!lb_server_addr_split(name, host, sizeof(host), &port) && !port &&
	    !lb_config_is_srv(host, port))
		return pool_make_left(pool, rule, name, &portless);
	/* A server that is gone must not become one backend for each port of a range. */
	if (!lb_addr_parse(name, &numeric) && lb_config_has_portless(rule) &&
	    lb_config_has_port(rule, lb_addr_port(addr)))
		return pool_make_left(pool, rule, lb_server_addr_format(&portless, text),
				      &portless);
	return pool_make_left(pool, rule, name, addr);
}

bool lb_pool_has(struct lb_pool *pool, const struct lb_addr *addr)
{
	struct lb_addr portless = *addr;
	bool has = false;

	lb_addr_set_port(&portless, 0);
	pthread_mutex_lock(&pool->lock);
	for (uint32_t i = 0; i < pool->count && !has; i++)
		has = lb_addr_equal(&pool->backends[i]->addr, addr) ||
		      lb_addr_equal(&pool->backends[i]->addr, &portless);
	pthread_mutex_unlock(&pool->lock);
	return has;
}

bool lb_pool_is_unused(struct lb_pool *pool)
{
	bool unused;

	pthread_mutex_lock(&pool->lock);
	unused = !pool->count && lb_list_empty(&pool->left);
	pthread_mutex_unlock(&pool->lock);
	return unused;
}

void lb_pool_count(struct lb_pool *pool, uint32_t *all, uint32_t *eligible)
{
	pthread_mutex_lock(&pool->lock);
	*all = pool->count;
	*eligible = 0;
	for (uint32_t i = 0; i < pool->count; i++)
		*eligible += lb_backend_is_eligible(pool->backends[i]);
	pthread_mutex_unlock(&pool->lock);
}

static void pool_add_drain(struct lb_pool_row *row, uint64_t until_ms)
{
	row->draining++;
	if (until_ms && (!row->drain_until_ms || until_ms < row->drain_until_ms))
		row->drain_until_ms = until_ms;
}

static void pool_add_to_row(struct lb_pool_row *rows, const struct lb_backend *b, bool in_set)
{
	struct lb_pool_row *row = b->entry->row == NO_ROW ? NULL : &rows[b->entry->row];

	if (!row)
		return;
	row->backends += in_set;
	row->eligible += in_set && lb_backend_is_eligible(b);
	row->no_way_back += in_set && lb_causes_has_source(&b->causes, LB_TROUBLE_NO_WAY_BACK);
	row->masqueraded += in_set && lb_causes_has_source(&b->causes, LB_TROUBLE_MASQUERADED);
	if (in_set && (__atomic_load_n(&b->out, __ATOMIC_RELAXED) & LB_BACKEND_DRAINS))
		pool_add_drain(row, __atomic_load_n(&b->drain_until_ms, __ATOMIC_RELAXED));
	row->active += lb_backend_active(b);
	if (row->peak < lb_backend_peak(b))
		row->peak = lb_backend_peak(b);
	lb_backend_counts_add(&row->counts, &b->counts);
	lb_backend_counts_add(&row->counts, &b->before);
	if (!in_set) {
		lb_backend_counts_add(&row->former, &b->counts);
		lb_backend_counts_add(&row->former, &b->before);
	}
}

static uint32_t pool_count_entries(const struct lb_pool *pool)
{
	uint32_t n = 0;

	lb_list_for_each (node, &pool->entries)
		n++;
	return n;
}

static void pool_fill_rows(struct lb_pool *pool, struct lb_pool_row *rows)
{
	uint32_t n = 0;

	lb_list_for_each (node, &pool->entries) {
		struct lb_pool_entry *e = lb_container_of(node, struct lb_pool_entry, node);

		e->holders++;
		e->row = n;
		rows[n++] = (struct lb_pool_row){
			.entry = e, .peak = e->gone_peak, .counts = e->gone, .former = e->gone};
	}
	for (uint32_t i = 0; i < pool->count; i++)
		pool_add_to_row(rows, pool->backends[i], true);
	lb_list_for_each (node, &pool->left)
		pool_add_to_row(rows, pool_backend_of(node), false);
}

int lb_pool_rows(struct lb_pool *pool, struct lb_pool_row **ret, uint32_t *count)
{
	struct lb_pool_row *rows;

	pthread_mutex_lock(&pool->lock);
	*count = pool_count_entries(pool);
	rows = calloc(*count + 1, sizeof(*rows));
	if (rows)
		pool_fill_rows(pool, rows);
	pthread_mutex_unlock(&pool->lock);
	if (!rows)
		return -ENOMEM;
	*ret = rows;
	return 0;
}

void lb_pool_add_counts(struct lb_pool_entry *entry, const struct lb_backend_counts *more)
{
	pthread_mutex_lock(&entry->pool->lock);
	lb_backend_counts_add(&entry->gone, more);
	pthread_mutex_unlock(&entry->pool->lock);
}

void lb_pool_add_backend_counts(struct lb_backend *b, const struct lb_backend_counts *more)
{
	pthread_mutex_lock(&b->pool->lock);
	lb_backend_counts_add(&b->before, more);
	pthread_mutex_unlock(&b->pool->lock);
}

void lb_pool_read_counts(const struct lb_backend *b, struct lb_backend_counts *ret)
{
	pthread_mutex_lock(&b->pool->lock);
	*ret = b->before;
	lb_backend_counts_add(ret, &b->counts);
	pthread_mutex_unlock(&b->pool->lock);
}

void lb_pool_rows_free(struct lb_pool_row **rows, uint32_t count)
{
	for (uint32_t i = 0; *rows && i < count; i++)
		lb_pool_put_entry((*rows)[i].entry);
	free(*rows);
	*rows = NULL;
}
