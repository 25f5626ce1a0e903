/* SPDX-License-Identifier: MIT */
/*
 * See sticky_update.h. Workers only queue a client's key. It gets its version when its update is
 * told, or when another update meets it. No update may be lost: a walk finds what the queue could
 * not take.
 */
#include "backend/balance/sticky_update.h"

#include <string.h>
#include <sys/param.h>

#include "backend/balance/sticky_internal.h"
#include "base/array.h"

#define QUEUE_MAX 16384u
/* Chains that one call of lb_sticky_tell() walks at most. */
#define CHAINS_MAX 8192u
/* A client that keeps its backend is told of so often in `ttl_ms`, but at most twice a second. */
#define USES_PER_TTL 32u
#define USE_MS_MIN   500u
/* The version of a backend that no node has chosen. */
#define ADOPTED 1u

static struct sticky_in_cluster *update_of(struct lb_sticky_client *c)
{
	return lb_container_of(c, struct sticky_in_cluster, client);
}

/* Other nodes hear of a move only when its trial has succeeded. */
static uint64_t update_backend_of(const struct lb_sticky_client *c)
{
	return c->proven ?: c->backend;
}

static int64_t update_use_ms(const struct lb_sticky *t)
{
	return (int64_t)MAX(t->config.ttl_ms / USES_PER_TTL, USE_MS_MIN);
}

void lb_sticky_join_cluster(struct lb_sticky *t)
{
	t->in_cluster = true;
}

/* --- changes on this node --------------------------------------------------------------------- */

/* The walk that is under way may have passed some clients already, so it takes two. */
static void update_hurry(struct sticky_outbox *out)
{
	out->hurried_walks = 2;
}

static void update_queue(struct sticky_in_cluster *s)
{
	struct sticky_outbox *out = &s->client.table->outbox;

	if (s->queued || !s->client.listed)
		return;
	if (out->queued == QUEUE_MAX || LB_ARRAY_GROW(out->queue, out->queued)) {
		update_hurry(out);
		return;
	}
	memcpy(out->queue[out->queued++].key, s->client.item.key32, sizeof(lb_mapped_ip));
	s->queued = true;
}

/* Makes <backend> this node's choice, which wins over all that it knows. */
static void update_choose(struct sticky_in_cluster *s, uint64_t backend, uint64_t real_ms)
{
	s->moved = s->version != 0;
	s->backend = backend;
	s->version = MAX(real_ms, MAX(s->version, ADOPTED) + 1);
	s->hops = 0;
	s->untold = true;
}

static bool update_has_chosen(const struct sticky_in_cluster *s)
{
	return update_backend_of(&s->client) && update_backend_of(&s->client) != s->backend;
}

static void update_catch_up(struct sticky_in_cluster *s, uint64_t real_ms)
{
	if (update_has_chosen(s))
		update_choose(s, update_backend_of(&s->client), real_ms);
}

void lb_sticky_note_backend(struct lb_sticky_client *c)
{
	if (c->table->in_cluster && update_has_chosen(update_of(c)))
		update_queue(update_of(c));
}

void lb_sticky_note_adoption(struct lb_sticky_client *c)
{
	if (!c->table->in_cluster || !c->backend || update_of(c)->version)
		return;
	update_of(c)->backend = c->backend;
	update_of(c)->version = ADOPTED;
	update_of(c)->untold = true;
}

void lb_sticky_note_use(struct lb_sticky_client *c, uint64_t now_ms)
{
	if (c->table->in_cluster && update_of(c)->version &&
	    sticky_since(update_of(c)->used_ms, now_ms) >= update_use_ms(c->table))
		update_queue(update_of(c));
}

void lb_sticky_note_clearing(struct lb_sticky_client *c, uint64_t real_ms)
{
	if (!c->table->in_cluster)
		return;
	update_choose(update_of(c), 0, real_ms);
	update_queue(update_of(c));
}

bool lb_sticky_stays_cleared(const struct lb_sticky_client *c)
{
	const struct sticky_in_cluster *s = (const struct sticky_in_cluster *)c;

	return c->table->in_cluster && c->listed && s->version && !s->backend;
}

/* --- telling ---------------------------------------------------------------------------------- */

struct telling {
	struct lb_sticky *t;
	struct lb_sticky_time now;
	bool (*tell)(void *arg, const struct lb_sticky_update *n);
	void *arg;
};

/* Tells the client's update, if it has one. That may free the client. False: tell() has refused. */
static bool update_tell_one(const struct telling *to, struct lb_sticky_client *c)
{
	const uint64_t used_ms = c->flows ? to->now.ms : c->idle_ms;
	struct sticky_in_cluster *s = update_of(c);
	struct lb_sticky *t = to->t;
	struct lb_sticky_update n;

	if (sticky_has_expired(t, c, to->now.ms)) {
		lb_sticky_remove(t, c);
		return true;
	}
	update_catch_up(s, to->now.real_ms);
	/* A backend that the client has lost by a failure or a drain is this node's own affair. */
	if (!s->version || s->backend != update_backend_of(c))
		return true;
	if (!s->untold && s->round == t->outbox.round &&
	    sticky_since(s->used_ms, used_ms) < update_use_ms(t))
		return true;
	n = (struct lb_sticky_update){
		.backend = s->backend,
		.version = s->version,
		.idle_ms = (uint64_t)MAX(sticky_since(used_ms, to->now.ms), 0),
		.bits = (uint8_t)sticky_bits_of(t, c->item.key32),
		.hops = s->hops,
		.moved = s->moved,
	};
	memcpy(n.key, c->item.key32, sizeof(n.key));
	if (n.hops < LB_STICKY_HOPS_MAX && !to->tell(to->arg, &n))
		return false;
	s->used_ms = used_ms;
	s->round = t->outbox.round;
	s->hops = 0;
	s->untold = false;
	return true;
}

/* Each of the two steps returns 1 if more is left, 0 if not, and -1 if tell() has refused. */
static int update_step_queue(const struct telling *to)
{
	struct sticky_outbox *out = &to->t->outbox;

	for (unsigned int i = 0; i < STICKY_STEP && out->queued; i++) {
		struct lb_sticky_client *c = sticky_find(to->t, out->queue[--out->queued].key);

		if (!c)
			continue;
		update_of(c)->queued = false;
		if (!update_tell_one(to, c)) {
			update_queue(update_of(c));
			return -1;
		}
	}
	return out->queued != 0;
}

static int update_step_walk(const struct telling *to, size_t *chains)
{
	struct sticky_outbox *out = &to->t->outbox;

	for (unsigned int i = 0; i < STICKY_STEP && *chains; i++, --*chains) {
		for (struct lb_hash_item *item = to->t->listed.chains[out->chain], *next; item;
		     item = next) {
			next = item->next;
			if (!update_tell_one(to, sticky_client_at(item)))
				return -1;
		}
		if (++out->chain < to->t->listed.chains_count)
			continue;
		out->chain = 0;
		out->hurried_walks -= out->hurried_walks != 0;
	}
	return *chains != 0;
}

/* Returns how many chains are due. A usual walk takes update_use_ms(), for clients with flows. */
static size_t update_pace(struct lb_sticky *t, uint64_t now_ms)
{
	const uint64_t all = t->listed.chains_count, use_ms = (uint64_t)update_use_ms(t);
	uint64_t due = all * MIN(now_ms - t->outbox.walked_ms, use_ms) / use_ms;

	if (t->outbox.hurried_walks)
		due = all * t->outbox.hurried_walks;
	if (due)
		t->outbox.walked_ms = now_ms;
	return MIN(due, CHAINS_MAX);
}

void lb_sticky_tell(struct lb_sticky *t, struct lb_sticky_time now,
		    bool (*tell)(void *arg, const struct lb_sticky_update *n), void *arg)
{
	const struct telling to = {t, now, tell, arg};
	size_t chains = 0;
	int more = 1;

	/* Workers may fill the queue as fast as this empties it. */
	for (unsigned int i = 0; more > 0 && i < QUEUE_MAX / STICKY_STEP; i++) {
		pthread_mutex_lock(&t->lock);
		more = update_step_queue(&to);
		if (!more)
			chains = update_pace(t, now.ms);
		pthread_mutex_unlock(&t->lock);
	}
	while (chains && more >= 0) {
		pthread_mutex_lock(&t->lock);
		more = update_step_walk(&to, &chains);
		pthread_mutex_unlock(&t->lock);
	}
}

void lb_sticky_tell_again(struct lb_sticky *t)
{
	pthread_mutex_lock(&t->lock);
	t->outbox.round++;
	update_hurry(&t->outbox);
	pthread_mutex_unlock(&t->lock);
}

/* --- learning --------------------------------------------------------------------------------- */

bool lb_sticky_contradicts(struct lb_sticky *t, const struct lb_sticky_update *n)
{
	const struct lb_sticky_client *c;
	uint64_t own;

	pthread_mutex_lock(&t->lock);
	c = sticky_find(t, n->key);
	own = c ? update_backend_of(c) : 0;
	pthread_mutex_unlock(&t->lock);
	return own && n->backend && own != n->backend;
}

/*
 * Puts an idle client at the end of the list that fits its time better. Fresh updates keep the
 * order. Old ones come in any order, and the walk removes their clients when they have expired.
 */
static void update_set_idle(struct lb_sticky *t, struct lb_sticky_client *c, uint64_t used_ms)
{
	struct lb_list *before = &t->idle;

	lb_list_remove(&c->node);
	c->idle_ms = used_ms;
	if (!lb_list_empty(&t->idle) &&
	    sticky_since(sticky_client_of(t->idle.next)->idle_ms, used_ms) <
		    sticky_since(used_ms, sticky_client_of(t->idle.prev)->idle_ms))
		before = t->idle.next;
	lb_list_append(before, &c->node);
}

/* A full table takes a client only in place of one that has been idle for longer. */
static struct lb_sticky_client *update_add(struct lb_sticky *t, const lb_mapped_ip key,
					   uint64_t used_ms)
{
	struct lb_sticky_client *c;

	if (t->listed.count >= t->config.max_clients && !lb_list_empty(&t->idle) &&
	    sticky_since(sticky_client_of(t->idle.next)->idle_ms, used_ms) <= 0)
		return NULL;
	c = lb_sticky_make_room(t) ? lb_sticky_add(t, key) : NULL;
	if (c)
		update_set_idle(t, c, used_ms);
	return c;
}

static void update_pass_on(struct sticky_in_cluster *s, const struct lb_sticky_update *n)
{
	const uint8_t hops = (uint8_t)MIN(n->hops + 1u, LB_STICKY_HOPS_MAX);

	s->hops = s->untold ? MIN(s->hops, hops) : hops;
	s->untold = true;
	update_queue(s);
}

static void update_learn_choice(struct sticky_in_cluster *s, const struct lb_sticky_update *n,
				bool unusable, uint64_t real_ms)
{
	struct lb_sticky_client *c = &s->client;
	const uint64_t own = update_backend_of(c);
	const bool contradicts = own && n->backend && own != n->backend;

	s->version = n->version;
	if (contradicts && unusable) {
		/* Our backend may be unusable there. So the answer waits for the next use. */
		s->version++;
	} else if (contradicts && c->flows && !n->moved) {
		update_choose(s, own, real_ms);
		update_queue(s);
	} else {
		s->backend = n->backend;
		s->moved = n->moved;
		if (own != n->backend)
			lb_sticky_set_backend(c->table, c, n->backend);
		update_pass_on(s, n);
	}
}

static void update_learn(struct lb_sticky *t, const struct lb_sticky_update *n, bool unusable,
			 struct lb_sticky_time now)
{
	struct lb_sticky_client *c = sticky_find(t, n->key);
	const uint64_t used_ms = now.ms - n->idle_ms;
	struct sticky_in_cluster *s;

	if (c && sticky_has_expired(t, c, now.ms))
		lb_sticky_remove(t, LB_TAKE_PTR(c));
	if (!c && n->idle_ms < t->config.ttl_ms)
		c = update_add(t, n->key, used_ms);
	if (!c)
		return;
	s = update_of(c);
	update_catch_up(s, now.real_ms);
	if (n->version > s->version || (n->version == s->version && n->backend > s->backend))
		update_learn_choice(s, n, unusable, now.real_ms);
	/* The time on the way makes a use look later, so our own update must not count as one. */
	if (!c->flows && sticky_since(c->idle_ms, used_ms) > update_use_ms(t) / 2) {
		update_set_idle(t, c, used_ms);
		update_pass_on(s, n);
	}
}

void lb_sticky_learn(struct lb_sticky *t, const struct lb_sticky_update *n, bool unusable,
		     struct lb_sticky_time now)
{
	pthread_mutex_lock(&t->lock);
	if (t->config.enabled && n->version && n->bits == sticky_bits_of(t, n->key))
		update_learn(t, n, unusable, now);
	pthread_mutex_unlock(&t->lock);
}
