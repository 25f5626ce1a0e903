/* SPDX-License-Identifier: MIT */
/*
 * See sticky.h. A client must never be freed while a flow holds it. The mirror must never name a
 * backend that the client has left. No timer runs: whoever uses the table removes expired clients.
 */
#include "backend/balance/sticky.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "backend/balance/sticky_internal.h"
#include "backend/balance/sticky_update.h"
#include "backend/identity.h"
#include "base/cleanup.h"

/* Expired clients that a new flow removes. More than one, so that the table shrinks. */
#define EXPIRE_FEW 4u

static struct lb_sticky_mirror *sticky_mirror_of(const struct lb_list *node)
{
	return lb_container_of(node, struct lb_sticky_mirror, node);
}

/* --- the hash table, all under the lock ------------------------------------------------------- */

static void sticky_key_of(const struct lb_sticky *t, const struct lb_addr *addr, lb_mapped_ip ret)
{
	lb_addr_to_bytes(addr, (uint8_t *)ret);
	lb_sticky_client_of(ret, t->config.ipv4_prefix, t->config.ipv6_prefix, ret);
}

struct lb_sticky_client *lb_sticky_add(struct lb_sticky *t, const lb_mapped_ip key)
{
	struct lb_sticky_client *c =
		calloc(1, t->in_cluster ? sizeof(struct sticky_in_cluster) : sizeof(*c));

	if (!c)
		return NULL;
	c->table = t;
	c->listed = true;
	memcpy(c->item.key32, key, sizeof(c->item.key32));
	lb_list_init(&c->node);
	lb_hash_table_add(&t->listed, &c->item);
	return c;
}

static void sticky_unmirror(struct lb_sticky *t, struct lb_sticky_client *c)
{
	if (c->listed && c->mirrored)
		lb_list_for_each (node, &t->mirrors)
			sticky_mirror_of(node)->drop(sticky_mirror_of(node), c->item.key32);
	c->mirrored = false;
}

/* Changes where the client's flows go, but not its proven backend. */
static void sticky_direct(struct lb_sticky *t, struct lb_sticky_client *c, uint64_t identity)
{
	if (!c->listed || c->backend == identity)
		return;
	sticky_unmirror(t, c);
	t->counts.clients -= c->backend != 0;
	t->counts.clients += identity != 0;
	__atomic_store_n(&c->backend, identity, __ATOMIC_RELAXED);
}

void lb_sticky_set_backend(struct lb_sticky *t, struct lb_sticky_client *c, uint64_t identity)
{
	sticky_direct(t, c, identity);
	c->proven = identity;
	c->trial = 0;
	__atomic_store_n(&c->failed, false, __ATOMIC_RELAXED);
	lb_sticky_note_backend(c);
}

void lb_sticky_remove(struct lb_sticky *t, struct lb_sticky_client *c)
{
	if (c->listed) {
		lb_sticky_set_backend(t, c, 0);
		lb_hash_table_remove(&t->listed, &c->item);
		c->listed = false;
	}
	if (c->flows)
		return;
	lb_list_remove(&c->node);
	free(c);
}

/* Removes up to <max> idle clients that have expired, or that are too many. True: more may wait. */
static bool sticky_expire(struct lb_sticky *t, uint64_t now_ms, uint32_t max)
{
	for (struct lb_list *node = t->idle.next; max && node != &t->idle; max--) {
		struct lb_sticky_client *c = sticky_client_of(node);

		if (!sticky_has_expired(t, c, now_ms) && t->listed.count <= t->config.max_clients)
			return false;
		node = node->next;
		lb_sticky_remove(t, c);
	}
	return !max;
}

/* --- the table -------------------------------------------------------------------------------- */

static void sticky_expire_all(struct lb_sticky *t, uint64_t now_ms)
{
	for (bool more = true; more;) {
		pthread_mutex_lock(&t->lock);
		more = sticky_expire(t, now_ms, STICKY_STEP);
		pthread_mutex_unlock(&t->lock);
	}
}

int lb_sticky_new(struct lb_sticky **ret, enum lb_hash_by naming)
{
	LB_AUTO_FREE struct lb_sticky *t = calloc(1, sizeof(*t));
	int err = t ? lb_hash_table_init(&t->listed) : -ENOMEM;

	if (err)
		return err;
	pthread_mutex_init(&t->lock, NULL);
	t->naming = naming;
	lb_list_init(&t->mirrors);
	lb_list_init(&t->busy);
	lb_list_init(&t->idle);
	*ret = LB_TAKE_PTR(t);
	return 0;
}

void lb_sticky_free(struct lb_sticky **pt)
{
	struct lb_sticky *t = LB_TAKE_PTR(*pt);

	if (!t)
		return;
	lb_list_splice(&t->idle, &t->busy);
	for (struct lb_list *node = t->idle.next, *next; node != &t->idle; node = next) {
		next = node->next;
		free(sticky_client_of(node));
	}
	pthread_mutex_destroy(&t->lock);
	lb_hash_table_fini(&t->listed, NULL);
	free(t->outbox.queue);
	free(t);
}

static void sticky_remove_unmirrored(struct lb_hash_item *item, void *table)
{
	sticky_client_at(item)->mirrored = false;
	lb_sticky_remove(table, sticky_client_at(item));
}

/* The caller holds the lock, and resets the mirror. */
static void sticky_remove_all(struct lb_sticky *t)
{
	lb_hash_table_each(&t->listed, sticky_remove_unmirrored, t);
}

void lb_sticky_configure(struct lb_sticky *t, const struct lb_rule_config *rule, uint64_t now_ms)
{
	const struct lb_sticky_config *fresh = &rule->sticky;
	bool anew;

	/* A longer time must not bring back clients that have expired. */
	sticky_expire_all(t, now_ms);
	pthread_mutex_lock(&t->lock);
	anew = !fresh->enabled || fresh->ipv4_prefix != t->config.ipv4_prefix ||
	       fresh->ipv6_prefix != t->config.ipv6_prefix;
	if (anew)
		sticky_remove_all(t);
	/* With a shorter time, notes would outlast their clients. */
	if (anew || fresh->ttl_ms < t->config.ttl_ms)
		lb_list_for_each (node, &t->mirrors)
			sticky_mirror_of(node)->reset(sticky_mirror_of(node), fresh);
	t->config = *fresh;
	t->config.table = NULL; /* the next reload frees it */
	__atomic_store_n(&t->one_client, lb_sticky_joins_all(fresh), __ATOMIC_RELAXED);
	pthread_mutex_unlock(&t->lock);
	sticky_expire_all(t, now_ms);
}

uint64_t lb_sticky_identity(const struct lb_sticky *t, const struct lb_backend *b)
{
	return lb_identity_by(b, t->naming);
}

bool lb_sticky_is_one_client(const struct lb_sticky *t)
{
	return __atomic_load_n(&t->one_client, __ATOMIC_RELAXED);
}

bool lb_sticky_is_held(struct lb_sticky *t)
{
	bool held;

	pthread_mutex_lock(&t->lock);
	held = !lb_list_empty(&t->busy) || !lb_list_empty(&t->mirrors);
	pthread_mutex_unlock(&t->lock);
	return held;
}

void lb_sticky_set_mirror(struct lb_sticky *t, struct lb_sticky_mirror *m)
{
	if (m->table) {
		pthread_mutex_lock(&m->table->lock);
		lb_list_remove(&m->node);
		pthread_mutex_unlock(&m->table->lock);
	}
	m->table = t;
	if (!t)
		return;
	pthread_mutex_lock(&t->lock);
	m->reset(m, &t->config);
	lb_list_append(&t->mirrors, &m->node);
	pthread_mutex_unlock(&t->lock);
}

/* --- flows ------------------------------------------------------------------------------------ */

bool lb_sticky_make_room(struct lb_sticky *t)
{
	struct lb_sticky_client *oldest;

	if (t->listed.count < t->config.max_clients)
		return true;
	oldest = lb_list_empty(&t->idle) ? NULL : sticky_client_of(t->idle.next);
	t->counts.overflows += !oldest || !lb_sticky_stays_cleared(oldest);
	if (!oldest)
		return false;
	lb_sticky_remove(t, oldest);
	return true;
}

static struct lb_sticky_client *sticky_hold(struct lb_sticky *t, const struct lb_addr *addr,
					    const struct lb_backend *has, uint64_t now_ms)
{
	struct lb_sticky_client *c;
	lb_mapped_ip key;

	(void)sticky_expire(t, now_ms, EXPIRE_FEW);
	sticky_key_of(t, addr, key);
	c = sticky_find(t, key);
	if (!c || sticky_has_expired(t, c, now_ms)) {
		if (!c && lb_sticky_make_room(t))
			c = lb_sticky_add(t, key);
		if (!c)
			return NULL;
		lb_sticky_set_backend(t, c, has ? lb_sticky_identity(t, has) : 0);
		lb_sticky_note_adoption(c);
	}
	lb_sticky_note_use(c, now_ms);
	__atomic_store_n(&c->held_ms, now_ms, __ATOMIC_RELAXED);
	if (!c->flows++) {
		lb_list_remove(&c->node);
		lb_list_append(&t->busy, &c->node);
	}
	return c;
}

struct lb_sticky_client *lb_sticky_hold(struct lb_sticky *t, const struct lb_addr *addr,
					const struct lb_backend *has, uint64_t now_ms)
{
	struct lb_sticky_client *c;

	pthread_mutex_lock(&t->lock);
	c = t->config.enabled ? sticky_hold(t, addr, has, now_ms) : NULL;
	pthread_mutex_unlock(&t->lock);
	return c;
}

static void sticky_begin_idle(struct lb_sticky *t, struct lb_sticky_client *c, uint64_t now_ms)
{
	c->idle_ms = now_ms;
	lb_list_remove(&c->node);
	lb_list_append(&t->idle, &c->node);
	lb_sticky_note_use(c, now_ms);
}

void lb_sticky_release(struct lb_sticky_client **pc, uint64_t now_ms)
{
	struct lb_sticky_client *c = LB_TAKE_PTR(*pc);
	struct lb_sticky *t;

	if (!c)
		return;
	t = c->table;
	pthread_mutex_lock(&t->lock);
	c->flows--;
	/* Only UDP leaves a trial open: the new backend has neither answered nor refused. */
	if (!c->flows && c->proven && c->backend != c->proven)
		lb_sticky_set_backend(t, c, c->backend);
	if (!c->flows && (c->backend || lb_sticky_stays_cleared(c)))
		sticky_begin_idle(t, c, now_ms);
	else if (!c->flows)
		lb_sticky_remove(t, c);
	pthread_mutex_unlock(&t->lock);
}

void lb_sticky_touch(struct lb_sticky *t, const struct lb_addr *addr, uint64_t now_ms)
{
	struct lb_sticky_client *c;
	lb_mapped_ip key;

	pthread_mutex_lock(&t->lock);
	sticky_key_of(t, addr, key);
	c = sticky_find(t, key);
	if (c && !c->flows)
		sticky_begin_idle(t, c, now_ms);
	pthread_mutex_unlock(&t->lock);
}

static void sticky_begin_trial(struct lb_sticky_client *c, uint64_t identity)
{
	sticky_direct(c->table, c, identity);
	c->trial = identity;
	lb_sticky_note_backend(c);
}

void lb_sticky_bind(struct lb_sticky_client *c, const struct lb_backend *b)
{
	pthread_mutex_lock(&c->table->lock);
	sticky_begin_trial(c, lb_sticky_identity(c->table, b));
	pthread_mutex_unlock(&c->table->lock);
}

bool lb_sticky_move(struct lb_sticky_client *c, uint64_t from, const struct lb_backend *b)
{
	uint64_t to = lb_sticky_identity(c->table, b);
	bool moves;

	pthread_mutex_lock(&c->table->lock);
	moves = !c->backend || c->backend == from || c->backend == to;
	if (moves)
		sticky_begin_trial(c, to);
	pthread_mutex_unlock(&c->table->lock);
	return moves;
}

bool lb_sticky_has_other_flows(struct lb_sticky_client *c)
{
	bool has;

	pthread_mutex_lock(&c->table->lock);
	has = c->flows > 1;
	pthread_mutex_unlock(&c->table->lock);
	return has;
}

void lb_sticky_failed(struct lb_sticky_client *c, uint64_t identity, bool forgets)
{
	pthread_mutex_lock(&c->table->lock);
	if (c->proven == identity) {
		c->proven = forgets ? 0 : identity;
		__atomic_store_n(&c->failed, true, __ATOMIC_RELAXED);
		/* The daemon has to see the next success. */
		sticky_unmirror(c->table, c);
	}
	if (c->backend == identity)
		sticky_direct(c->table, c, c->proven);
	lb_sticky_note_backend(c);
	pthread_mutex_unlock(&c->table->lock);
}

bool lb_sticky_is_failing(struct lb_sticky_client *c)
{
	bool is;

	if (!__atomic_load_n(&c->failed, __ATOMIC_RELAXED))
		return false;
	pthread_mutex_lock(&c->table->lock);
	is = c->proven && c->backend == c->proven;
	pthread_mutex_unlock(&c->table->lock);
	return is;
}

void lb_sticky_connects(struct lb_sticky_client *c)
{
	pthread_mutex_lock(&c->table->lock);
	c->connecting++;
	pthread_mutex_unlock(&c->table->lock);
}

void lb_sticky_connects_end(struct lb_sticky_client *c)
{
	pthread_mutex_lock(&c->table->lock);
	if (!--c->connecting && c->proven)
		sticky_direct(c->table, c, c->proven);
	pthread_mutex_unlock(&c->table->lock);
}

/* A trial that has failed for one flow may still succeed for another. */
static void sticky_prove(struct lb_sticky_client *c, uint64_t identity)
{
	if (c->backend == identity || c->trial == identity)
		lb_sticky_set_backend(c->table, c, identity);
}

void lb_sticky_prove(struct lb_sticky_client *c, const struct lb_backend *b)
{
	pthread_mutex_lock(&c->table->lock);
	sticky_prove(c, lb_sticky_identity(c->table, b));
	pthread_mutex_unlock(&c->table->lock);
}

void lb_sticky_served(struct lb_sticky_client *c, const struct lb_backend *b, uint64_t now_ms)
{
	struct lb_sticky *t = c->table;

	pthread_mutex_lock(&t->lock);
	sticky_prove(c, lb_sticky_identity(t, b));
	lb_list_for_each (node, &t->mirrors) {
		struct lb_sticky_mirror *m = sticky_mirror_of(node);

		if (m->pool != b->pool || c->backend != lb_sticky_identity(t, b) ||
		    t->config.ttl_ms <= LB_STICKY_MARGIN_MS)
			continue;
		m->put(m, c->item.key32, b, now_ms + t->config.ttl_ms - LB_STICKY_MARGIN_MS);
		c->mirrored = true;
	}
	pthread_mutex_unlock(&t->lock);
}

/* --- operators -------------------------------------------------------------------------------- */

struct sticky_walk {
	const struct lb_sticky_filter *which;
	uint64_t now_ms;
	bool clears;
	uint64_t real_ms; /* with <clears>: other nodes follow, and this is the time; or 0 */
	bool ends_at_first;
	struct lb_sticky_record *records;
	size_t max, found;
	/* which->clients in the form of keys. */
	lb_mapped_ip prefix;
	uint32_t bits;
};

static struct lb_sticky_record sticky_record_of(const struct lb_sticky *t,
						const struct lb_sticky_client *c, uint64_t now_ms)
{
	struct lb_sticky_record r = {.backend = c->backend,
				     .idle_ms = c->flows ? now_ms : c->idle_ms,
				     .flows = c->flows,
				     .bits = sticky_bits_of(t, c->item.key32)};

	memcpy(r.key, c->item.key32, sizeof(r.key));
	return r;
}

static bool sticky_overlaps(const struct lb_sticky *t, const struct sticky_walk *w,
			    const lb_mapped_ip key)
{
	uint32_t bits = MIN(sticky_bits_of(t, key), w->bits);

	/* IPv6 prefixes do not cover mapped addresses, unless both families are one client. */
	if (lb_ip_is_mapped(key) != lb_ip_is_mapped(w->prefix))
		return !t->config.ipv4_prefix && !t->config.ipv6_prefix;
	for (uint32_t i = 0; i < 4; i++)
		if ((key[i] ^ w->prefix[i]) & lb_ip_mask(bits, i))
			return false;
	return true;
}

static bool sticky_selects_backend(const struct lb_sticky_filter *which, uint64_t identity)
{
	for (size_t i = 0; i < which->backends_count; i++)
		if (which->backends[i] == identity)
			return true;
	return !which->backends;
}

static bool sticky_is_selected(const struct lb_sticky *t, const struct sticky_walk *w,
			       const struct lb_sticky_client *c)
{
	if (!c->backend || sticky_has_expired(t, c, w->now_ms) ||
	    (w->which->clients && !sticky_overlaps(t, w, c->item.key32)))
		return false;
	return sticky_selects_backend(w->which, c->backend) ||
	       (c->proven && sticky_selects_backend(w->which, c->proven));
}

static void sticky_clear_one(struct lb_sticky *t, const struct sticky_walk *w,
			     struct lb_sticky_client *c)
{
	if (!sticky_selects_backend(w->which, c->backend)) {
		c->proven = 0; /* its trial goes on */
		lb_sticky_note_backend(c);
		return;
	}
	lb_sticky_set_backend(t, c, 0);
	if (w->real_ms)
		lb_sticky_note_clearing(c, w->real_ms);
	/* Its flows still count, for the backend that it gets next. */
	if (!c->flows && !lb_sticky_stays_cleared(c))
		lb_sticky_remove(t, c);
}

static void sticky_walk_chain(struct lb_sticky *t, struct sticky_walk *w, size_t chain)
{
	for (struct lb_hash_item *item = t->listed.chains[chain], *next; item; item = next) {
		struct lb_sticky_client *c = sticky_client_at(item);

		next = item->next;
		if (!sticky_is_selected(t, w, c))
			continue;
		if (w->found < w->max)
			w->records[w->found] = sticky_record_of(t, c, w->now_ms);
		w->found++;
		if (w->clears)
			sticky_clear_one(t, w, c);
	}
}

/* The table may grow between two steps. Clients then move only to chains that are further on. */
static size_t sticky_walk(struct lb_sticky *t, struct sticky_walk *w)
{
	const struct lb_prefix *clients = w->which->clients;
	bool more = true;

	if (clients && clients->family == AF_INET)
		lb_ip_map(w->prefix, clients->in4.s_addr);
	else if (clients)
		memcpy(w->prefix, clients->bytes, sizeof(w->prefix));
	if (clients)
		w->bits = clients->bits + (clients->family == AF_INET ? 96 : 0);
	for (size_t chain = 0; more && !(w->found && w->ends_at_first);) {
		pthread_mutex_lock(&t->lock);
		for (size_t end = MIN(chain + STICKY_STEP, t->listed.chains_count); chain < end;
		     chain++)
			sticky_walk_chain(t, w, chain);
		more = chain < t->listed.chains_count;
		pthread_mutex_unlock(&t->lock);
	}
	return w->found;
}

size_t lb_sticky_list(struct lb_sticky *t, const struct lb_sticky_filter *which, uint64_t now_ms,
		      struct lb_sticky_record *ret, size_t max)
{
	struct sticky_walk w = {.which = which, .now_ms = now_ms, .records = ret, .max = max};

	return sticky_walk(t, &w);
}

size_t lb_sticky_clear(struct lb_sticky *t, const struct lb_sticky_filter *which, uint64_t now_ms)
{
	struct sticky_walk w = {.which = which, .now_ms = now_ms, .clears = true};

	return sticky_walk(t, &w);
}

size_t lb_sticky_clear_everywhere(struct lb_sticky *t, const struct lb_sticky_filter *which,
				  struct lb_sticky_time now)
{
	struct sticky_walk w = {
		.which = which, .now_ms = now.ms, .clears = true, .real_ms = now.real_ms};

	return sticky_walk(t, &w);
}

bool lb_sticky_peek(struct lb_sticky *t, const struct lb_addr *addr, uint64_t now_ms,
		    struct lb_sticky_client *ret)
{
	const struct lb_sticky_client *c;
	lb_mapped_ip key;

	*ret = (struct lb_sticky_client){.table = t, .held_ms = now_ms, .flows = 1};
	pthread_mutex_lock(&t->lock);
	sticky_key_of(t, addr, key);
	c = sticky_find(t, key);
	if (c && !sticky_has_expired(t, c, now_ms)) {
		ret->backend = c->backend;
		ret->index = __atomic_load_n(&c->index, __ATOMIC_RELAXED);
		ret->failed = c->failed;
		ret->flows += c->flows;
	}
	pthread_mutex_unlock(&t->lock);
	return ret->backend;
}

bool lb_sticky_uses(struct lb_sticky *t, uint64_t identity, uint64_t now_ms)
{
	const struct lb_sticky_filter which = {.backends = &identity, .backends_count = 1};
	struct sticky_walk w = {.which = &which, .now_ms = now_ms, .ends_at_first = true};

	return sticky_walk(t, &w);
}

struct lb_sticky_counts lb_sticky_count(struct lb_sticky *t, uint64_t now_ms)
{
	struct lb_sticky_counts counts;

	sticky_expire_all(t, now_ms);
	pthread_mutex_lock(&t->lock);
	counts = t->counts;
	pthread_mutex_unlock(&t->lock);
	return counts;
}

/* --- upgrades --------------------------------------------------------------------------------- */

int lb_sticky_save(struct lb_sticky *t, uint64_t now_ms, struct lb_sticky_record **ret,
		   size_t *count)
{
	const struct lb_list *const lists[] = {&t->busy, &t->idle};
	struct lb_sticky_record *all;
	size_t n = 0;

	pthread_mutex_lock(&t->lock);
	all = calloc(t->counts.clients + 1, sizeof(*all));
	for (size_t i = 0; all && i < LB_ARRAY_SIZE(lists); i++) {
		for (const struct lb_list *at = lists[i]->prev; at != lists[i]; at = at->prev) {
			const struct lb_sticky_client *c = sticky_client_of(at);

			if (c->backend && !sticky_has_expired(t, c, now_ms))
				all[n++] = sticky_record_of(t, c, now_ms);
		}
	}
	pthread_mutex_unlock(&t->lock);
	if (!all)
		return -ENOMEM;
	*ret = all;
	*count = n;
	return 0;
}

/*
 * Adds the idle client of <r>, if there is space. Its place is before *newer, because each record
 * is older than the one before.
 */
static struct lb_sticky_client *
sticky_add_idle(struct lb_sticky *t, const struct lb_sticky_record *r, struct lb_list **newer)
{
	struct lb_sticky_client *c =
		t->listed.count < t->config.max_clients ? lb_sticky_add(t, r->key) : NULL;

	if (!c)
		return NULL;
	c->idle_ms = r->idle_ms;
	while ((*newer)->prev != &t->idle &&
	       sticky_since(c->idle_ms, sticky_client_of((*newer)->prev)->idle_ms) > 0)
		*newer = (*newer)->prev;
	lb_list_append(*newer, &c->node);
	*newer = &c->node;
	return c;
}

int lb_sticky_restore(struct lb_sticky *t, const struct lb_sticky_record *all, size_t count,
		      struct lb_pool *pool, bool overrides)
{
	LB_AUTO_FREE struct lb_identity_map *map =
		pool ? lb_identity_map_new(pool, t->naming) : NULL;
	struct lb_list *newer = &t->idle;

	if (pool && !map)
		return -ENOMEM;
	pthread_mutex_lock(&t->lock);
	for (size_t i = 0; i < count && t->config.enabled; i++) {
		const struct lb_sticky_record *r = &all[i];
		struct lb_sticky_client *c;

		if (!r->backend || r->bits != sticky_bits_of(t, r->key))
			continue;
		c = sticky_find(t, r->key) ?: sticky_add_idle(t, r, &newer);
		if (!c || (c->backend && !overrides))
			continue;
		lb_sticky_set_backend(t, c,
				      map ? lb_identity_translate(map, r->backend) : r->backend);
		lb_sticky_note_adoption(c);
	}
	pthread_mutex_unlock(&t->lock);
	return 0;
}
