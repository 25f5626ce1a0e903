/* SPDX-License-Identifier: MIT */
/*
 * See peer_health.h. This file must never decide the state of a backend, only whether other nodes
 * agree with it.
 */
#include "cluster/peer_health.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/array.h"
#include "base/bytes.h"
#include "base/cleanup.h"
#include "base/hash.h"

#define AGE_MS     10u
#define DIGEST_MAX 127u

struct node {
	uint64_t id;
	char name[LB_WIRE_NAME_MAX];
};

struct rumour {
	uint64_t node; /* 0: no result yet */
	uint64_t at_ms;
	bool good;
	uint8_t digest; /* of the cause; 0: none, or not known */
};

struct subject {
	uint64_t id, fresh_ms;
	uint32_t holders;
	struct rumour rumours[LB_PEER_HEALTH_CHECKERS];
	/*
	 * Last result of this node's own checks, and whether it still has to be sent to the other
	 * nodes.
	 */
	uint64_t noted_ms;
	bool good, untold;
	uint8_t digest;
	bool outdated; /* a checker has found another cause since */
};

struct lb_peer_health {
	pthread_mutex_t lock; /* protects all members below */
	uint64_t self;
	size_t section_max;
	void (*heard)(void *arg);
	void *arg;
	struct node *nodes; /* all nodes but this one */
	uint32_t nodes_count;
	struct subject *subjects; /* sorted by id */
	uint32_t count;
	uint32_t next; /* index of the first subject in the next message */
};

int lb_peer_health_new(struct lb_peer_health **ret, uint64_t self, size_t section_max)
{
	struct lb_peer_health *o;

	if (section_max < LB_PEER_HEALTH_BYTES || section_max > LB_WIRE_PLAIN_MAX)
		return -EINVAL;
	o = calloc(1, sizeof(*o));
	if (!o)
		return -ENOMEM;
	pthread_mutex_init(&o->lock, NULL);
	o->self = self;
	o->section_max = section_max;
	*ret = o;
	return 0;
}

void lb_peer_health_free(struct lb_peer_health **po)
{
	struct lb_peer_health *o = *po;

	if (!o)
		return;
	*po = NULL;
	pthread_mutex_destroy(&o->lock);
	free(o->nodes);
	free(o->subjects);
	free(o);
}

void lb_peer_health_listen(struct lb_peer_health *o, void (*heard)(void *arg), void *arg)
{
	pthread_mutex_lock(&o->lock);
	o->heard = heard;
	o->arg = arg;
	pthread_mutex_unlock(&o->lock);
}

/* --- nodes ------------------------------------------------------------------------------------ */

static struct node *peer_health_find_node(struct lb_peer_health *o, uint64_t id)
{
	for (uint32_t i = 0; i < o->nodes_count; i++)
		if (o->nodes[i].id == id)
			return &o->nodes[i];
	return NULL;
}

static bool peer_health_are_few(const struct lb_peer_health *o)
{
	return o->nodes_count && o->nodes_count < LB_PEER_HEALTH_NODES;
}

static uint64_t peer_health_liking(uint64_t subject, uint64_t node)
{
	return lb_hash_mix(subject ^ lb_hash_mix(node));
}

/* Whether <node>, which is present, is one of the checkers of <subject>. */
static bool peer_health_is_checker(const struct lb_peer_health *o, uint64_t subject, uint64_t node)
{
	uint64_t own = peer_health_liking(subject, node);
	uint32_t before = node != o->self && peer_health_liking(subject, o->self) > own;

	for (uint32_t i = 0; i < o->nodes_count && before < LB_PEER_HEALTH_CHECKERS; i++)
		before += peer_health_liking(subject, o->nodes[i].id) > own;
	return before < LB_PEER_HEALTH_CHECKERS;
}

static int peer_health_add_node(struct lb_peer_health *o, uint64_t id, const char *name)
{
	if (LB_ARRAY_GROW(o->nodes, o->nodes_count))
		return -ENOMEM;
	o->nodes[o->nodes_count].id = id;
	(void)snprintf(o->nodes[o->nodes_count++].name, LB_WIRE_NAME_MAX, "%s", name);
	return 0;
}

int lb_peer_health_join(struct lb_peer_health *o, uint64_t id, const char *name)
{
	int err = 0;

	pthread_mutex_lock(&o->lock);
	if (id != o->self && !peer_health_find_node(o, id))
		err = peer_health_add_node(o, id, name);
	pthread_mutex_unlock(&o->lock);
	return err;
}

void lb_peer_health_withdraw(struct lb_peer_health *o, uint64_t id)
{
	struct node *n;

	pthread_mutex_lock(&o->lock);
	n = peer_health_find_node(o, id);
	if (n)
		*n = o->nodes[--o->nodes_count];
	pthread_mutex_unlock(&o->lock);
}

/* --- subjects --------------------------------------------------------------------------------- */

/* Returns the index of the first subject whose id is not below <id>. */
static uint32_t peer_health_index_of(const struct lb_peer_health *o, uint64_t id)
{
	uint32_t from = 0, to = o->count;

	while (from < to) {
		uint32_t middle = (from + to) / 2;

		if (o->subjects[middle].id < id)
			from = middle + 1;
		else
			to = middle;
	}
	return from;
}

static struct subject *peer_health_find(struct lb_peer_health *o, uint64_t id)
{
	uint32_t i = peer_health_index_of(o, id);

	return i < o->count && o->subjects[i].id == id ? &o->subjects[i] : NULL;
}

static struct subject *peer_health_insert(struct lb_peer_health *o, uint64_t id)
{
	uint32_t i = peer_health_index_of(o, id);

	if (LB_ARRAY_GROW(o->subjects, o->count))
		return NULL;
	memmove(&o->subjects[i + 1], &o->subjects[i], (o->count - i) * sizeof(*o->subjects));
	o->count++;
	o->subjects[i] = (struct subject){.id = id};
	return &o->subjects[i];
}

int lb_peer_health_watch(struct lb_peer_health *o, uint64_t subject, uint64_t fresh_ms)
{
	struct subject *s;

	pthread_mutex_lock(&o->lock);
	s = peer_health_find(o, subject);
	if (!s)
		s = peer_health_insert(o, subject);
	if (s) {
		s->holders++;
		s->fresh_ms = fresh_ms;
	}
	pthread_mutex_unlock(&o->lock);
	return s ? 0 : -ENOMEM;
}

void lb_peer_health_keep(struct lb_peer_health *o, uint64_t subject, uint64_t fresh_ms)
{
	struct subject *s;

	pthread_mutex_lock(&o->lock);
	s = peer_health_find(o, subject);
	if (s)
		s->fresh_ms = fresh_ms;
	pthread_mutex_unlock(&o->lock);
}

void lb_peer_health_unwatch(struct lb_peer_health *o, uint64_t subject)
{
	struct subject *s;

	pthread_mutex_lock(&o->lock);
	s = peer_health_find(o, subject);
	if (s && !--s->holders) {
		memmove(s, s + 1, (size_t)(&o->subjects[--o->count] - s) * sizeof(*s));
	}
	pthread_mutex_unlock(&o->lock);
}

void lb_peer_health_note(struct lb_peer_health *o, uint64_t subject, const char *cause,
			 uint64_t now_ms)
{
	struct subject *s;

	pthread_mutex_lock(&o->lock);
	s = peer_health_find(o, subject);
	if (s) {
		s->good = !cause;
		s->digest = cause ? (uint8_t)(1 + lb_hash(cause, strlen(cause)) % DIGEST_MAX) : 0;
		s->outdated = false;
		s->noted_ms = now_ms;
		s->untold = true;
	}
	pthread_mutex_unlock(&o->lock);
}

static bool peer_health_is_fresh(const struct subject *s, const struct rumour *r, uint64_t now_ms)
{
	return r->node && now_ms < r->at_ms + s->fresh_ms;
}

static bool peer_health_vouch(struct lb_peer_health *o, const struct subject *s, bool up,
			      uint64_t now_ms, struct lb_peer_result *ret)
{
	const struct rumour *last = NULL;
	const struct node *n;

	if ((s->outdated && !up) || !peer_health_are_few(o) ||
	    peer_health_is_checker(o, s->id, o->self))
		return false;
	for (unsigned int i = 0; i < LB_PEER_HEALTH_CHECKERS; i++) {
		const struct rumour *r = &s->rumours[i];

		/*
		 * Skip results that are too old, and those of nodes that have left or are no longer
		 * checkers.
		 */
		if (!peer_health_is_fresh(s, r, now_ms) || !peer_health_find_node(o, r->node) ||
		    !peer_health_is_checker(o, s->id, r->node))
			continue;
		if (r->good != up)
			return false;
		if (!last || r->at_ms > last->at_ms)
			last = r;
	}
	n = last ? peer_health_find_node(o, last->node) : NULL;
	if (!n)
		return false;
	ret->until_ms = last->at_ms + s->fresh_ms;
	memcpy(ret->node, n->name, sizeof(ret->node));
	return true;
}

bool lb_peer_health_vouch(struct lb_peer_health *o, uint64_t subject, bool up, uint64_t now_ms,
			  struct lb_peer_result *ret)
{
	const struct subject *s;
	bool good;

	pthread_mutex_lock(&o->lock);
	s = peer_health_find(o, subject);
	good = s && peer_health_vouch(o, s, up, now_ms, ret);
	pthread_mutex_unlock(&o->lock);
	return good;
}

/* --- messages --------------------------------------------------------------------------------- */

/*
 * Returns where a result of <node> is stored: in place of its previous one, or of one from a node
 * that is no longer a checker. NULL: there is no room.
 */
static struct rumour *peer_health_slot_of(struct lb_peer_health *o, struct subject *s,
					  uint64_t node)
{
	struct rumour *oldest = NULL;

	for (unsigned int i = 0; i < LB_PEER_HEALTH_CHECKERS; i++) {
		struct rumour *r = &s->rumours[i];

		if (r->node == node)
			return r;
		if (!r->node || !peer_health_find_node(o, r->node) ||
		    !peer_health_is_checker(o, s->id, r->node))
			oldest = r;
	}
	return oldest;
}

/* Stores a result of <node>. Returns false if it only repeats a recent one. */
static bool peer_health_hear(struct lb_peer_health *o, uint64_t node, const uint8_t *entry,
			     uint64_t now_ms)
{
	struct subject *s = peer_health_find(o, lb_be_get(entry, 8));
	uint64_t age = lb_be_get(&entry[9], 2) * AGE_MS;
	struct rumour *r, fresh = {.node = node, .good = entry[8] & 1, .digest = entry[8] >> 1};
	bool new;

	fresh.at_ms = now_ms > age ? now_ms - age : 0;
	if (!s || !peer_health_is_checker(o, s->id, node))
		return false;
	r = peer_health_slot_of(o, s, node);
	/* There is no room for the result, or it is older than the stored one and arrived late. */
	if (!r || (r->node == node && fresh.at_ms < r->at_ms))
		return false;
	new = r->node != node || r->good != fresh.good || !peer_health_is_fresh(s, r, now_ms);
	if (fresh.digest && fresh.digest != s->digest && (new || fresh.digest != r->digest))
		new = s->outdated = true;
	*r = fresh;
	return new;
}

void lb_peer_health_receive(struct lb_peer_health *o, uint64_t id, const uint8_t *bytes, size_t len,
			    uint64_t now_ms)
{
	void (*heard)(void *arg) = NULL;
	bool any = false;

	if (len % LB_PEER_HEALTH_BYTES)
		return;
	pthread_mutex_lock(&o->lock);
	if (peer_health_are_few(o) && peer_health_find_node(o, id))
		for (size_t at = 0; at < len; at += LB_PEER_HEALTH_BYTES)
			any |= peer_health_hear(o, id, bytes + at, now_ms);
	heard = any ? o->heard : NULL;
	pthread_mutex_unlock(&o->lock);
	if (heard)
		heard(o->arg);
}

/*
 * Writes the results that have not been sent yet, beginning where the last message ended. Returns
 * their length.
 */
static size_t peer_health_collect(struct lb_peer_health *o, uint64_t now_ms, uint8_t *bytes)
{
	size_t len = 0;
	uint32_t i;

	for (i = 0; i < o->count && len + LB_PEER_HEALTH_BYTES <= o->section_max; i++) {
		struct subject *s = &o->subjects[(o->next + i) % o->count];
		uint64_t age = (now_ms - s->noted_ms) / AGE_MS;

		if (!s->untold)
			continue;
		s->untold = false;
		if (!peer_health_is_checker(o, s->id, o->self))
			continue;
		lb_be_put(&bytes[len], s->id, 8);
		bytes[len + 8] = (uint8_t)(s->digest << 1 | s->good);
		lb_be_put(&bytes[len + 9], age < UINT16_MAX ? age : UINT16_MAX, 2);
		len += LB_PEER_HEALTH_BYTES;
	}
	o->next = o->count ? (o->next + i) % o->count : 0;
	return len;
}

void lb_peer_health_tick(struct lb_peer_health *o, uint64_t now_ms,
			 void (*say)(void *arg, uint64_t id, const uint8_t *bytes, size_t len),
			 void *arg)
{
	uint8_t bytes[LB_WIRE_PLAIN_MAX];
	uint64_t to[LB_PEER_HEALTH_NODES];
	uint32_t count = 0;
	size_t len = 0;

	pthread_mutex_lock(&o->lock);
	if (peer_health_are_few(o)) {
		len = peer_health_collect(o, now_ms, bytes);
		for (; count < o->nodes_count; count++)
			to[count] = o->nodes[count].id;
	}
	pthread_mutex_unlock(&o->lock);
	for (uint32_t i = 0; i < count && len; i++)
		say(arg, to[i], bytes, len);
}
