/* SPDX-License-Identifier: MIT */
/*
 * Decides which local port a connection to a backend gets. Ports are given out in a circle, so that
 * each one rests before it is used again. The fewer ports are in use, the longer they rest. A port
 * that a graft uses must never be given out.
 */
#include "backend/source/ports.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/random.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "base/list.h"

#define WORD_BITS 64u
/* Groups are found by a hash of their backend: a configuration may have 100000 of them. */
#define LISTS 4096u

struct group;

/* The ports for one pair of an own address and a backend. */
struct lb_ports {
	struct group *group;
	/* ports of the same backend; set before other threads can find this struct */
	struct lb_ports *next;
	struct lb_addr own; /* port 0; no family: the kernel picks the address */
	uint16_t min;
	uint32_t count;
	/* atomic; only ever grows; modulo <count> it is the index of the next port */
	uint32_t cursor;
	int32_t taken_count; /* atomic; number of bits in <taken>, for a moment one too few */
	uint64_t taken[];    /* atomic words; a bit for each port, set while a graft uses it */
};

/* All ports towards one backend address. They are made one by one and freed together. */
struct group {
	struct lb_list node; /* in a list of port_pool->groups, under the lock of <port_pool> */
	struct lb_port_pool *port_pool;
	struct lb_addr backend;
	uint32_t holders; /* atomic; references; 0: the group is about to be freed */
	/* for connections whose own address the kernel picks; first of the list of all ports */
	struct lb_ports *any;
};

struct lb_port_pool {
	pthread_mutex_t lock;
	struct lb_list groups[LISTS];
	struct lb_port_set barred; /* atomic words */
	uint32_t barred_count;     /* atomic */
	struct lb_port_set shared; /* atomic words */
};

static uint32_t ports_words(uint32_t count)
{
	return (count + WORD_BITS - 1) / WORD_BITS;
}

static struct group *ports_group_of(struct lb_list *node)
{
	return lb_container_of(node, struct group, node);
}

static void ports_group_free(struct group *g)
{
	struct lb_ports *next;

	for (struct lb_ports *p = g->any; p; p = next) {
		next = p->next;
		free(p);
	}
	free(g);
}

/* Returns the list that the group of <backend> belongs to. */
static struct lb_list *ports_list_of(struct lb_port_pool *port_pool, const struct lb_addr *backend)
{
	uint64_t hash = backend->sa.sa_family == AF_INET6
				? lb_hash(&backend->in6.sin6_addr, sizeof(backend->in6.sin6_addr))
				: backend->in4.sin_addr.s_addr;

	return &port_pool->groups[lb_hash_mix(hash + lb_addr_port(backend)) % LISTS];
}

/* --- the port_pool ---------------------------------------------------------------------------- */

int lb_port_pool_new(struct lb_port_pool **ret)
{
	struct lb_port_pool *port_pool = calloc(1, sizeof(*port_pool));

	if (!port_pool)
		return -ENOMEM;
	pthread_mutex_init(&port_pool->lock, NULL);
	for (size_t i = 0; i < LISTS; i++)
		lb_list_init(&port_pool->groups[i]);
	*ret = port_pool;
	return 0;
}

void lb_port_pool_free(struct lb_port_pool **port_pool)
{
	struct lb_port_pool *s = *port_pool;

	if (!s)
		return;
	*port_pool = NULL;
	for (size_t i = 0; i < LISTS; i++)
		while (!lb_list_empty(&s->groups[i])) {
			struct group *g = ports_group_of(s->groups[i].next);

			lb_list_remove(&g->node);
			ports_group_free(g);
		}
	pthread_mutex_destroy(&s->lock);
	free(s);
}

uint32_t lb_port_pool_count(struct lb_port_pool *port_pool)
{
	uint32_t n = 0;

	pthread_mutex_lock(&port_pool->lock);
	for (size_t i = 0; i < LISTS; i++)
		lb_list_for_each (node, &port_pool->groups[i])
			n++;
	pthread_mutex_unlock(&port_pool->lock);
	return n;
}

void lb_port_pool_bar(struct lb_port_pool *port_pool, const struct lb_port_set *ports)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(ports->words); i++)
		__atomic_fetch_or(&port_pool->barred.words[i], ports->words[i], __ATOMIC_RELAXED);
	__atomic_store_n(&port_pool->barred_count, lb_port_set_count(&port_pool->barred),
			 __ATOMIC_RELAXED);
}

const struct lb_port_set *lb_port_pool_barred(const struct lb_port_pool *port_pool)
{
	return &port_pool->barred;
}

void lb_port_pool_share(struct lb_port_pool *port_pool, const struct lb_port_set *ports)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(ports->words); i++)
		__atomic_store_n(&port_pool->shared.words[i], ports->words[i], __ATOMIC_RELAXED);
}

/* --- opening ---------------------------------------------------------------------------------- */

/*
 * Takes a reference. Returns false if there is none left, so that the group is about to be freed.
 */
static bool ports_hold_if_held(struct group *g)
{
	uint32_t n = __atomic_load_n(&g->holders, __ATOMIC_RELAXED);

	while (n && !__atomic_compare_exchange_n(&g->holders, &n, n + 1, true, __ATOMIC_ACQUIRE,
						 __ATOMIC_RELAXED))
		;
	return n;
}

static struct lb_ports *ports_new(struct group *g, const struct lb_addr *own, uint16_t min,
				  uint16_t max)
{
	uint32_t count = (uint32_t)max - min + 1;
	struct lb_ports *p = calloc(1, sizeof(*p) + ports_words(count) * sizeof(p->taken[0]));

	if (!p)
		return NULL;
	p->group = g;
	p->own = *own;
	p->min = min;
	p->count = count;
	/*
	 * Begin at a random port: after a restart, the first ports are likely to be in TIME_WAIT.
	 */
	if (getrandom(&p->cursor, sizeof(p->cursor), GRND_NONBLOCK) < 0)
		p->cursor = 0;
	return p;
}

static struct group *ports_group_new(struct lb_port_pool *port_pool, const struct lb_addr *backend,
				     uint16_t min, uint16_t max)
{
	const struct lb_addr any = {.sa.sa_family = AF_UNSPEC};
	struct group *g = calloc(1, sizeof(*g));

	if (!g)
		return NULL;
	g->port_pool = port_pool;
	g->backend = *backend;
	g->holders = 1;
	g->any = ports_new(g, &any, min, max);
	if (!g->any) {
		free(g);
		return NULL;
	}
	lb_list_append(ports_list_of(port_pool, backend), &g->node);
	return g;
}

/* Finds or makes the group of <backend> and takes a reference. NULL: no memory. Under the lock. */
static struct group *ports_get_group(struct lb_port_pool *port_pool, const struct lb_addr *backend,
				     uint16_t min, uint16_t max)
{
	lb_list_for_each (node, ports_list_of(port_pool, backend))
		if (lb_addr_equal(&ports_group_of(node)->backend, backend) &&
		    ports_hold_if_held(ports_group_of(node)))
			return ports_group_of(node);
	return ports_group_new(port_pool, backend, min, max);
}

/* Finds or makes the ports for <own>, whose port is 0. NULL: no memory. Under the lock. */
static struct lb_ports *ports_get_ports(struct group *g, const struct lb_addr *own)
{
	struct lb_ports *any = g->any, *p = any;

	do {
		if (lb_addr_equal(&p->own, own))
			return p;
		p = p->next;
	} while (p);
	p = ports_new(g, own, any->min, (uint16_t)(any->min + any->count - 1));
	if (!p)
		return NULL;
	p->next = any->next;
	__atomic_store_n(&any->next, p, __ATOMIC_RELEASE);
	return p;
}

int lb_ports_open_from(struct lb_port_pool *port_pool, const struct lb_addr *own,
		       const struct lb_addr *backend, uint16_t min, uint16_t max,
		       struct lb_ports **ret)
{
	struct lb_addr plain = own ? *own : (struct lb_addr){.sa.sa_family = AF_UNSPEC};
	struct lb_ports *p = NULL, *any = NULL;
	struct group *g;

	lb_addr_set_port(&plain, 0);
	pthread_mutex_lock(&port_pool->lock);
	g = ports_get_group(port_pool, backend, min, max);
	if (g) {
		any = g->any;
		p = ports_get_ports(g, &plain);
	}
	pthread_mutex_unlock(&port_pool->lock);
	if (!p)
		lb_ports_close(&any);
	else
		*ret = p;
	return p ? 0 : -ENOMEM;
}

struct lb_ports *lb_ports_open_like(const struct lb_ports *like, const struct lb_addr *backend)
{
	struct lb_ports *p = NULL;

	(void)lb_ports_open_from(like->group->port_pool, &like->own, backend, like->min,
				 (uint16_t)(like->min + like->count - 1), &p);
	return p;
}

struct lb_ports *lb_ports_hold(struct lb_ports *p)
{
	__atomic_fetch_add(&p->group->holders, 1, __ATOMIC_RELAXED);
	return p;
}

void lb_ports_close(struct lb_ports **ports)
{
	struct lb_ports *p = *ports;
	struct lb_port_pool *port_pool;
	struct group *g;

	if (!p)
		return;
	g = p->group;
	port_pool = g->port_pool;
	*ports = NULL;
	if (__atomic_sub_fetch(&g->holders, 1, __ATOMIC_ACQ_REL))
		return;
	/*
	 * No thread can take a new reference, and other threads look at the group under the lock
	 * only.
	 */
	pthread_mutex_lock(&port_pool->lock);
	lb_list_remove(&g->node);
	pthread_mutex_unlock(&port_pool->lock);
	ports_group_free(g);
}

/* --- ports ------------------------------------------------------------------------------------ */

static bool ports_has_bit(const struct lb_ports *p, uint32_t i)
{
	uint64_t word = __atomic_load_n(&p->taken[i / WORD_BITS], __ATOMIC_RELAXED);

	return word >> (i % WORD_BITS) & 1;
}

/*
 * Whether a graft uses the port with index <i>.
 *
 * A graft with a port of <any> may have any own address, so its port is taken for all addresses. A
 * connection from <any> may get any own address, so its port must be free for all addresses.
 */
static bool ports_is_taken(const struct lb_ports *p, uint32_t i)
{
	const struct lb_ports *any = p->group->any;

	if (ports_has_bit(any, i))
		return true;
	if (p != any)
		return ports_has_bit(p, i);
	for (p = __atomic_load_n(&any->next, __ATOMIC_ACQUIRE); p; p = p->next)
		if (ports_has_bit(p, i))
			return true;
	return false;
}

/* Whether a graft uses the port with index <i>, or the kernel may give it to another connection. */
static bool ports_is_out_of_reach(const struct lb_ports *p, uint32_t i)
{
	const uint32_t port = p->min + i;
	const uint64_t *word = &p->group->port_pool->barred.words[port / WORD_BITS];

	return __atomic_load_n(word, __ATOMIC_RELAXED) >> port % WORD_BITS & 1 ||
	       ports_is_taken(p, i);
}

uint16_t lb_ports_next(struct lb_ports *p)
{
	/* Do not search for each connection when all ports are excluded or taken. */
	if (__atomic_load_n(&p->group->port_pool->barred_count, __ATOMIC_RELAXED) >= p->count ||
	    __atomic_load_n(&p->taken_count, __ATOMIC_RELAXED) >= (int32_t)p->count)
		return 0;
	for (uint32_t i = 0; i < p->count; i++) {
		uint32_t at = __atomic_fetch_add(&p->cursor, 1, __ATOMIC_RELAXED) % p->count;

		if (!ports_is_out_of_reach(p, at))
			return (uint16_t)(p->min + at);
	}
	return 0;
}

void lb_ports_skip(struct lb_ports *p)
{
	__atomic_fetch_add(&p->cursor, p->count / 7, __ATOMIC_RELAXED);
}

uint32_t lb_ports_count(const struct lb_ports *p)
{
	return p->count;
}

uint16_t lb_ports_next_of_all(struct lb_ports *p)
{
	return (uint16_t)(p->min + __atomic_fetch_add(&p->cursor, 1, __ATOMIC_RELAXED) % p->count);
}

uint16_t lb_ports_after(const struct lb_ports *p, uint16_t port, uint32_t step)
{
	return (uint16_t)(p->min + ((uint32_t)(port - p->min) + step) % p->count);
}

uint16_t lb_ports_next_shared(const struct lb_ports *p, uint16_t port)
{
	const uint64_t *shared = p->group->port_pool->shared.words;
	uint32_t from = (port + 1u) % LB_PORTS_MAX;

	/*
	 * The search begins within a word and looks at that word twice: its lower bits come last.
	 */
	for (uint32_t i = 0; i <= LB_PORTS_MAX / WORD_BITS; i++) {
		uint32_t at = (from / WORD_BITS + i) % (LB_PORTS_MAX / WORD_BITS);
		uint64_t word = __atomic_load_n(&shared[at], __ATOMIC_RELAXED);

		if (!i)
			word &= UINT64_MAX << (from % WORD_BITS);
		if (word)
			return (uint16_t)(at * WORD_BITS + (uint32_t)__builtin_ctzll(word));
	}
	return 0;
}

uint32_t lb_ports_shared_count(const struct lb_ports *p)
{
	const uint64_t *shared = p->group->port_pool->shared.words;
	uint32_t n = 0;

	for (uint32_t i = 0; i < LB_PORTS_MAX / WORD_BITS; i++)
		n += (uint32_t)__builtin_popcountll(__atomic_load_n(&shared[i], __ATOMIC_RELAXED));
	return n;
}

/* Returns the index of <port> in the range, or <count> if it is outside. */
static uint32_t ports_index_of(const struct lb_ports *p, uint16_t port)
{
	return port >= p->min && (uint32_t)(port - p->min) < p->count ? (uint32_t)(port - p->min)
								      : p->count;
}

void lb_ports_take(struct lb_ports *p, uint16_t port)
{
	uint32_t i = ports_index_of(p, port);
	uint64_t bit = 1ull << i % WORD_BITS;

	if (i < p->count &&
	    !(__atomic_fetch_or(&p->taken[i / WORD_BITS], bit, __ATOMIC_RELAXED) & bit))
		__atomic_fetch_add(&p->taken_count, 1, __ATOMIC_RELAXED);
}

void lb_ports_release(struct lb_ports *p, uint16_t port)
{
	uint32_t i = ports_index_of(p, port);
	uint64_t bit = 1ull << i % WORD_BITS;

	if (i < p->count &&
	    __atomic_fetch_and(&p->taken[i / WORD_BITS], ~bit, __ATOMIC_RELAXED) & bit)
		__atomic_fetch_sub(&p->taken_count, 1, __ATOMIC_RELAXED);
}

bool lb_ports_may_graft(const struct lb_ports *p, uint16_t port)
{
	uint32_t i = ports_index_of(p, port);

	return i < p->count && !ports_is_out_of_reach(p, i);
}
