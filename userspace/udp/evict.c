/* SPDX-License-Identifier: MIT */
/* See evict.h. */
#include "udp/evict.h"

#include <errno.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "udp/keep_tracked.h"
#include "udp/shard.h"

#define NS_PER_MS 1000000ull
/* An answered flow must be silent for this time. That is usually found at its second visit. */
#define ANSWERED_MS 1500u
/* The same without an answer, which may still come: the default `idle_ms` of questions. */
#define UNANSWERED_MS 10000u
/* Resolvers send two questions at once, for A and AAAA. Within this time they are one exchange. */
#define TOGETHER_NS (100 * NS_PER_MS)
/* Most flows that one client, or one step for TCP, looks at. */
#define LOOKS_MAX 256u
#define STEP_MS   10u
#define BUCKETS   16384u
/* Most sockets that one step leaves to other shards. They count as open until those close them. */
#define ELSEWHERE_MAX 16u
/* Adopted flows are sorted by their seconds of silence, up to this number. */
#define SORTED_S 1024u

/* The queued flows from one source address to one backend. It exists while there are any. */
struct evict_pair {
	struct evict_pair *next; /* in its bucket */
	struct lb_udp_key key;   /* without the local port */
	struct lb_list flows;    /* lb_udp_entry.evictable_in_pair, oldest first */
};

struct lb_udp_evict {
	struct lb_udp *udp;
	struct lb_list flows;    /* lb_udp_entry.evictable, oldest first */
	struct lb_timer for_tcp; /* runs while TCP is short of descriptors and <flows> has any */
	struct evict_pair *pairs[BUCKETS];
	/* The number of pairs: all, and by bucket. Other shards read them. */
	uint64_t pairs_count, pairs_in[BUCKETS];
};

/* --- which flows ------------------------------------------------------------------------------ */

static uint64_t evict_read(const __u64 *shared)
{
	return __atomic_load_n(shared, __ATOMIC_RELAXED);
}

bool lb_udp_is_single_exchange(const struct lb_udp_flow *f)
{
	uint64_t questions = evict_read(&f->side[LB_LEG_CLIENT].datagrams);
	uint64_t answers = evict_read(&f->side[LB_LEG_BACKEND].datagrams);
	uint64_t asked_ns = evict_read(&f->side[LB_LEG_CLIENT].last_ns);

	if (questions > 2 || answers > questions)
		return false;
	return questions < 2 || (asked_ns < f->begin_ns + TOGETHER_NS &&
				 (!answers || asked_ns < evict_read(&f->first_ns)));
}

static bool evict_is_allowed(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	uint64_t silent_ms = UNANSWERED_MS;

	/* A flow that counts its answers is open because one is missing. */
	if (f->answers || !lb_udp_is_single_exchange(f))
		return false;
	if (!e->rule->config->udp.answers || evict_read(&f->side[LB_LEG_BACKEND].datagrams) ==
						     evict_read(&f->side[LB_LEG_CLIENT].datagrams))
		silent_ms = ANSWERED_MS;
	silent_ms = MAX(silent_ms, e->rule->config->udp.rest_ms);
	return lb_loop_now_ns(e->udp->loop) >= lb_udp_last_ns(f) + silent_ms * NS_PER_MS;
}

/* --- the queues ------------------------------------------------------------------------------- */

static uint32_t evict_bucket_of(const struct lb_udp *u, struct lb_udp_key key)
{
	key.own_port = 0;
	return lb_udp_hash(&key, u->opts.table.meta->secret) % BUCKETS;
}

bool lb_udp_evict_has_any(const struct lb_udp *u, const struct lb_udp_key *key)
{
	return lb_count_read(key ? &u->evict->pairs_in[evict_bucket_of(u, *key)]
				 : &u->evict->pairs_count);
}

static void evict_count_pair(const struct lb_udp *u, const struct evict_pair *pair, uint64_t more)
{
	lb_count(&u->evict->pairs_in[evict_bucket_of(u, pair->key)], more);
	lb_count(&u->evict->pairs_count, more);
}

/* Returns the pointer to the pair of <key>, or the NULL at the end of its bucket. */
static struct evict_pair **evict_find_pair(const struct lb_udp *u, struct lb_udp_key key)
{
	struct evict_pair **at = &u->evict->pairs[evict_bucket_of(u, key)];

	key.own_port = 0;
	while (*at && !lb_udp_key_equal(&(*at)->key, &key))
		at = &(*at)->next;
	return at;
}

static void evict_enqueue(struct lb_udp_entry *e)
{
	const struct lb_udp_key *key = &lb_udp_flow_of(e)->side[LB_LEG_BACKEND].key;
	struct evict_pair **at = evict_find_pair(e->udp, *key);

	if (!*at) {
		*at = calloc(1, sizeof(**at));
		if (!*at)
			return;
		(*at)->key = *key;
		(*at)->key.own_port = 0;
		lb_list_init(&(*at)->flows);
		evict_count_pair(e->udp, *at, 1);
	}
	lb_list_append(&(*at)->flows, &e->evictable_in_pair);
	lb_list_append(&e->udp->evict->flows, &e->evictable);
	e->is_evictable = true;
}

/* It does not read the table, which may belong to the next daemon by now. */
void lb_udp_evict_spare(struct lb_udp_entry *e)
{
	struct lb_list *neighbour = e->evictable_in_pair.next;

	if (!e->is_evictable)
		return;
	e->is_evictable = false;
	lb_list_remove(&e->evictable);
	lb_list_remove(&e->evictable_in_pair);
	if (lb_list_empty(neighbour)) {
		struct evict_pair *pair = lb_container_of(neighbour, struct evict_pair, flows);

		*evict_find_pair(e->udp, pair->key) = pair->next;
		evict_count_pair(e->udp, pair, (uint64_t)-1);
		free(pair);
	}
	if (lb_list_empty(&e->udp->evict->flows))
		lb_timer_stop(e->udp->loop, &e->udp->evict->for_tcp);
}

void lb_udp_evict_visit(struct lb_udp_entry *e)
{
	struct lb_udp *u = e->udp;

	if (!evict_is_allowed(e))
		lb_udp_evict_spare(e);
	else if (!e->is_evictable)
		evict_enqueue(e);
	if (e->is_evictable && !u->evict->for_tcp.armed && lb_fd_budget_wants_ports(u->opts.fds))
		lb_timer_start(u->loop, &u->evict->for_tcp, 0);
}

void lb_udp_evict_adopt(struct lb_udp *u)
{
	struct lb_list by_silence[SORTED_S + 1];

	for (size_t s = 0; s <= SORTED_S; s++)
		lb_list_init(&by_silence[s]);
	lb_list_for_each (node, &u->open) {
		struct lb_udp_entry *e = lb_container_of(node, struct lb_udp_entry, node);
		uint64_t ns = lb_loop_now_ns(u->loop) - lb_udp_last_ns(lb_udp_flow_of(e));

		if (!e->is_evictable && evict_is_allowed(e))
			lb_list_append(&by_silence[MIN(ns / NS_PER_MS / 1000, SORTED_S)],
				       &e->evictable);
	}
	for (size_t s = SORTED_S + 1; s--;)
		while (!lb_list_empty(&by_silence[s])) {
			struct lb_list *node = by_silence[s].next;

			lb_list_remove(node);
			evict_enqueue(lb_container_of(node, struct lb_udp_entry, evictable));
		}
}

/* --- evicting --------------------------------------------------------------------------------- */

/* Takes <e> out of the queues. Returns whether its entry and its port are free now. */
static bool evict_flow(struct lb_udp_entry *e)
{
	uint64_t last_ns = lb_udp_last_ns(lb_udp_flow_of(e));

	lb_udp_evict_spare(e);
	if (!evict_is_allowed(e))
		return false;
	lb_udp_end(e, LB_REASON_EVICTED, 0);
	/* If the kernel has just forwarded a datagram, the port must rest after all. */
	if (lb_udp_last_ns(lb_udp_flow_of(e)) != last_ns)
		return false;
	lb_udp_tracked_forget_port(e);
	lb_udp_end_rest(e);
	return true;
}

static struct lb_udp_entry *evict_oldest(const struct lb_udp_evict *v)
{
	return lb_container_of(v->flows.next, struct lb_udp_entry, evictable);
}

struct lb_udp_entry *lb_udp_evict_for_entry(struct lb_udp *u)
{
	struct lb_udp_entry *e = NULL;

	/* Another shard may take the entry first. */
	for (uint32_t i = 0; !e && i < LOOKS_MAX && !lb_list_empty(&u->evict->flows); i++)
		if (evict_flow(evict_oldest(u->evict)))
			e = lb_udp_entry_take(u);
	return e;
}

struct lb_udp_port *lb_udp_evict_for_port(struct lb_udp *u, struct lb_udp_key *key, uint32_t entry)
{
	for (uint32_t i = 0; i < LOOKS_MAX; i++) {
		const struct evict_pair *pair = *evict_find_pair(u, *key);
		struct lb_udp_entry *e;
		struct lb_udp_port *port = NULL;
		uint16_t number;

		if (!pair)
			break;
		e = lb_container_of(pair->flows.next, struct lb_udp_entry, evictable_in_pair);
		number = e->port->number;
		if (!lb_udp_port_may_be_drawn(e->port))
			lb_udp_evict_spare(e);
		else if (evict_flow(e))
			port = lb_udp_ports_draw_again(u->ports, number, key, entry);
		if (port)
			return port;
	}
	return NULL;
}

static void evict_on_message(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	lb_udp_ports_trim_soon(u->ports);
}

/* Returns whether another shard has yet to close the socket. */
static bool evict_close_port(struct lb_udp *u, uint16_t number)
{
	struct lb_udp *reader = lb_udp_ports_close_unused(u->ports, number);

	if (reader)
		(void)lb_udp_post(u, reader,
				  &(struct lb_udp_inbox_message){.fn = evict_on_message});
	return reader;
}

static void evict_on_step_for_tcp(struct lb_timer *t)
{
	struct lb_udp_evict *v = lb_container_of(t, struct lb_udp_evict, for_tcp);
	struct lb_udp *u = v->udp;
	uint32_t elsewhere = 0;

	lb_udp_flush(u);
	for (uint32_t i = 0; !u->paused && !lb_list_empty(&v->flows); i++) {
		struct lb_udp_entry *e = evict_oldest(v);
		uint16_t number = e->port->number;

		if (!lb_fd_budget_wants_ports(u->opts.fds) || !lb_udp_ports_may_close(u->ports))
			return;
		if (i == LOOKS_MAX || elsewhere == ELSEWHERE_MAX) {
			lb_timer_start(u->loop, t, STEP_MS);
			return;
		}
		if (evict_flow(e))
			elsewhere += evict_close_port(u, number);
	}
}

int lb_udp_evict_new(struct lb_udp *u)
{
	u->evict = calloc(1, sizeof(*u->evict));
	if (!u->evict)
		return -ENOMEM;
	u->evict->udp = u;
	lb_list_init(&u->evict->flows);
	lb_timer_init(&u->evict->for_tcp, evict_on_step_for_tcp);
	return 0;
}

void lb_udp_evict_free(struct lb_udp *u)
{
	while (u->evict && !lb_list_empty(&u->evict->flows))
		lb_udp_evict_spare(evict_oldest(u->evict));
	free(LB_TAKE_PTR(u->evict));
}
