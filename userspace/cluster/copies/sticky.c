/* SPDX-License-Identifier: MIT */
/*
 * See sticky.h. The bytes of a copy are these, where the table is its sticky_name_of():
 *
 *	table 8 | key 16 | backend 8 | version 8 | idle_ms 8 | bits 1 | hops 1 | flags 1
 */
#include "cluster/copies/sticky.h"

#include <errno.h>
#include <string.h>

#include "base/bytes.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "rule/sticky.h"

/* Higher versions and ages are nonsense, and could overflow. */
#define NUMBER_MAX (1ull << 62)

enum { MOVED = 1 };

struct lb_sticky_user {
	uint64_t name;
	struct lb_sticky *table;
	struct lb_pool *pool;
};

/* --- tables ----------------------------------------------------------------------------------- */

/* Tables that name their backends in different ways have nothing to tell each other. */
static uint64_t sticky_name_of(const struct lb_rule *rule)
{
	const struct lb_rule_config *config = rule->config;
	const bool shares = config->sticky.table && config->backends_count;
	const char *name = shares ? config->sticky.table : config->name;
	const uint64_t kind = shares ? 2 + (uint64_t)lb_sticky_naming_of(config) : rule->of != NULL;

	return lb_hash_mix(lb_hash(name, strlen(name)) + kind);
}

static int sticky_compare(const void *one, const void *other)
{
	const struct lb_sticky_user *a = one, *b = other;

	return (a->name > b->name) - (a->name < b->name);
}

void lb_sticky_copies_init(struct lb_sticky_copies *c, struct lb_copy_sink *sink, uint64_t node)
{
	*c = (struct lb_sticky_copies){.sink = sink, .node = node};
	pthread_mutex_init(&c->lock, NULL);
}

void lb_sticky_copies_fini(struct lb_sticky_copies *c)
{
	pthread_mutex_destroy(&c->lock);
	free(c->users);
}

int lb_sticky_copies_follow(struct lb_sticky_copies *c, const struct lb_rule *const *rules,
			    size_t count)
{
	struct lb_sticky_user *users = calloc(count + 1, sizeof(*users));
	size_t n = 0;

	for (size_t i = 0; users && i < count; i++)
		if (lb_rule_sticky(rules[i]))
			users[n++] = (struct lb_sticky_user){
				sticky_name_of(rules[i]), lb_rule_sticky(rules[i]), rules[i]->pool};
	if (n)
		qsort(users, n, sizeof(*users), sticky_compare);
	pthread_mutex_lock(&c->lock);
	free(c->users);
	c->users = users;
	c->count = n;
	pthread_mutex_unlock(&c->lock);
	return users ? 0 : -ENOMEM;
}

/* Whether user <i> stands for its table. */
static bool sticky_is_first(const struct lb_sticky_copies *c, size_t i)
{
	return !i || c->users[i - 1].name != c->users[i].name;
}

/* --- sending ---------------------------------------------------------------------------------- */

struct step {
	const struct lb_sticky_copies *c;
	uint64_t now_ms;
	uint64_t table;
	unsigned int left; /* 0 also when the sink is full */
};

static bool sticky_put(void *arg, const struct lb_sticky_update *n)
{
	struct step *step = arg;
	/* Each node has its own id for a client, as it passes on the updates that it has got. */
	struct lb_copy copy = {
		.id = lb_hash_mix(lb_hash(n->key, sizeof(n->key)) ^ step->table ^ step->c->node)
			      ?: 1,
		.kind = LB_COPY_STICKY,
		.taken_ns = (int64_t)step->now_ms * 1000000,
	};
	struct lb_writer w = {copy.bytes, sizeof(copy.bytes)};

	lb_write_number(&w, step->table, 8);
	lb_write_bytes(&w, n->key, sizeof(n->key));
	lb_write_number(&w, n->backend, 8);
	lb_write_number(&w, n->version, 8);
	lb_write_number(&w, n->idle_ms, 8);
	lb_write_number(&w, n->bits, 1);
	lb_write_number(&w, n->hops, 1);
	lb_write_number(&w, n->moved ? MOVED : 0, 1);
	copy.len = (uint16_t)w.len;
	if (step->left && step->c->sink->put(step->c->sink, &copy)) {
		step->left--;
		return true;
	}
	step->left = 0;
	return false;
}

bool lb_sticky_copies_send(struct lb_sticky_copies *c, struct lb_sticky_time now)
{
	struct step step = {.c = c, .now_ms = now.ms};
	bool any;

	if (c->sink->wants(c->sink, &(struct lb_passing_key){}, (lb_mapped_ip){}))
		step.left = LB_STICKY_COPIES_PER_STEP;
	pthread_mutex_lock(&c->lock);
	any = c->count;
	/* The tables take turns at being the first, so that a busy one starves no other. */
	for (size_t n = 0; n < c->count && step.left; n++) {
		const size_t i = c->first++ % c->count;

		step.table = c->users[i].name;
		if (sticky_is_first(c, i))
			lb_sticky_tell(c->users[i].table, now, sticky_put, &step);
	}
	pthread_mutex_unlock(&c->lock);
	return any;
}

void lb_sticky_copies_send_again(struct lb_sticky_copies *c)
{
	pthread_mutex_lock(&c->lock);
	for (size_t i = 0; i < c->count; i++)
		if (sticky_is_first(c, i))
			lb_sticky_tell_again(c->users[i].table);
	pthread_mutex_unlock(&c->lock);
}

/* --- receiving -------------------------------------------------------------------------------- */

static bool sticky_parse(const struct lb_copy *copy, uint64_t now_ms, uint64_t *table,
			 struct lb_sticky_update *ret)
{
	const int64_t age_ms = (int64_t)now_ms - copy->taken_ns / 1000000;
	struct lb_reader r = {copy->bytes, copy->len};

	*table = lb_read_number(&r, 8);
	lb_read_bytes(&r, ret->key, sizeof(ret->key));
	ret->backend = lb_read_number(&r, 8);
	ret->version = lb_read_number(&r, 8);
	ret->idle_ms = lb_read_number(&r, 8);
	ret->bits = (uint8_t)lb_read_number(&r, 1);
	ret->hops = (uint8_t)lb_read_number(&r, 1);
	ret->moved = lb_read_number(&r, 1) & MOVED;
	if (r.bad || ret->version > NUMBER_MAX || ret->idle_ms > NUMBER_MAX)
		return false;
	ret->idle_ms += (uint64_t)(age_ms > 0 ? age_ms : 0);
	return true;
}

/* A backend that drains keeps its sticky clients until its deadline. */
static bool sticky_is_usable_in(const struct lb_sticky_user *user, uint64_t identity,
				uint64_t now_ms)
{
	bool usable = false;

	pthread_mutex_lock(&user->pool->lock);
	for (uint32_t i = 0; i < user->pool->count && !usable; i++) {
		const struct lb_backend *b = user->pool->backends[i];
		const uint64_t until_ms = __atomic_load_n(&b->drain_until_ms, __ATOMIC_RELAXED);

		usable = lb_sticky_identity(user->table, b) == identity &&
			 !(__atomic_load_n(&b->out, __ATOMIC_RELAXED) & ~LB_BACKEND_DRAINS) &&
			 (!until_ms || until_ms > now_ms);
	}
	pthread_mutex_unlock(&user->pool->lock);
	return usable;
}

/* Whether any rule with the table of <user> could send a client to that backend. */
static bool sticky_is_usable(const struct lb_sticky_copies *c, const struct lb_sticky_user *user,
			     uint64_t identity, uint64_t now_ms)
{
	size_t i = (size_t)(user - c->users);

	while (!sticky_is_first(c, i))
		i--;
	for (; i < c->count && c->users[i].name == user->name; i++)
		if (c->users[i].pool && sticky_is_usable_in(&c->users[i], identity, now_ms))
			return true;
	return false;
}

void lb_sticky_copies_receive(struct lb_sticky_copies *c, const struct lb_copy *copy,
			      struct lb_sticky_time now)
{
	const struct lb_sticky_user *user;
	struct lb_sticky_user wanted = {};
	struct lb_sticky_update n;

	if (!sticky_parse(copy, now.ms, &wanted.name, &n))
		return;
	pthread_mutex_lock(&c->lock);
	user = c->count ? bsearch(&wanted, c->users, c->count, sizeof(wanted), sticky_compare)
			: NULL;
	if (user)
		lb_sticky_learn(user->table, &n,
				lb_sticky_contradicts(user->table, &n) &&
					!sticky_is_usable(c, user, n.backend, now.ms),
				now);
	pthread_mutex_unlock(&c->lock);
}
