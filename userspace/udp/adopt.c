/* SPDX-License-Identifier: MIT */
/*
 * See adopt.h. A daemon may be killed between any two writes, so the stage of an entry alone says
 * what it is. The kernel's program may forward all the time: this file never changes a flow that
 * goes on.
 */
#include "udp/adopt.h"

#include <sys/param.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "udp/client_port.h"
#include "udp/copy/copy.h"
#include "udp/evict.h"
#include "udp/offload/offload.h"
#include "udp/range.h"
#include "udp/shard.h"

#define NS_PER_MS 1000000ull
/* The first visits are spread over this time, so that no iteration has all of them. */
#define SPREAD_MS 900u
/* No daemon writes a time that is further in the future. */
#define AHEAD_MAX_NS (24 * 3600 * 1000 * NS_PER_MS)
/*
 * Two daemons compete for the processors in a takeover. So from the commit until some time after
 * it, listeners hold more datagrams. For good, that would only make an overloaded daemon late.
 */
#define HOLD_TIMES 8
#define HOLD_MS    3000u
#define OWNERS     1024u

/* What flows with the same listener, rule and backend have in common. */
struct owner {
	bool known;
	const struct lb_udp_listener *listener;
	uint32_t hash; /* of the rule's name */
	struct lb_addr addr;
	const struct lb_rule *rule; /* NULL: it is gone */
	struct lb_backend *backend; /* with a reference; NULL: no rule, or no memory */
};

struct adopt {
	struct lb_udp *udp;
	const struct lb_udp_table *table;
	struct lb_udp_adoption *result;
	uint64_t now_ns;
	struct owner owners[OWNERS]; /* a cache */
};

/* --- after a kill ----------------------------------------------------------------------------- */

static bool adopt_makes_sense(const struct lb_udp_flow *f, uint64_t now_ns)
{
	for (unsigned int d = 0; d < 2; d++)
		if (!f->side[d].key.own_port || f->counted_bytes[d] > f->side[d].bytes ||
		    f->counted_datagrams[d] > f->side[d].datagrams ||
		    f->side[d].last_ns > now_ns + AHEAD_MAX_NS)
			return false;
	return MAX(f->begin_ns, f->rest_until_ns) <= now_ns + AHEAD_MAX_NS;
}

/* Whether the entry has a flow or a resting port. Otherwise it is FREE from now on. */
static bool adopt_is_in_use(struct lb_udp_flow *f)
{
	uint64_t state;

	do {
		state = lb_udp_state(f);
		if (lb_udp_takes(state, LB_LEG_BACKEND))
			return true;
	} while (lb_udp_stage_of(state) != LB_UDP_FREE &&
		 !__sync_bool_compare_and_swap(&f->state, state,
					       lb_udp_in_stage(state, LB_UDP_FREE)));
	return false;
}

static void adopt_clear(const struct adopt *a, uint32_t entry)
{
	lb_udp_table_unlink(a->table, LB_LEG_CLIENT, entry);
	lb_udp_table_unlink(a->table, LB_LEG_BACKEND, entry);
	lb_udp_clear(&a->table->flows[entry]);
}

/* Whether the slot <at> of <bucket> is the first that leads to a key which belongs there. */
static bool adopt_slot_is_right(const struct lb_udp_table *t, uint32_t bucket, uint32_t at)
{
	const uint32_t *slots = t->index[bucket].slot;
	uint32_t entry = slots[at] % LB_UDP_FLOWS_MAX, leg = bucket % 2;
	uint64_t hash;

	if (entry >= t->meta->used || !lb_udp_takes(lb_udp_state(&t->flows[entry]), leg))
		return false;
	for (uint32_t i = 0; i < at; i++)
		if (slots[i] == slots[at])
			return false;
	hash = lb_udp_hash(&t->flows[entry].side[leg].key, t->meta->secret);
	return lb_udp_slot_has(slots[at], lb_udp_tag(hash)) &&
	       lb_udp_bucket_of(hash, t->meta->buckets, leg) == bucket;
}

/* Makes the index lead to <entry> from each leg that it takes. False: another has its key. */
static bool adopt_link(const struct lb_udp_table *t, uint32_t entry)
{
	const struct lb_udp_flow *f = &t->flows[entry];

	for (unsigned int leg = 0; leg < 2; leg++) {
		uint32_t found = lb_udp_table_find(t, leg, &f->side[leg].key);

		if (found != entry && lb_udp_takes(lb_udp_state(f), leg) &&
		    (found != LB_UDP_NO_ENTRY || !lb_udp_table_link(t, leg, entry)))
			return false;
	}
	return true;
}

static void adopt_repair(struct adopt *a)
{
	const struct lb_udp_table *t = a->table;

	for (uint32_t i = 0; i < t->meta->used; i++) {
		bool in_use = adopt_is_in_use(&t->flows[i]);

		if (in_use && adopt_makes_sense(&t->flows[i], a->now_ns))
			continue;
		a->result->damaged += in_use;
		adopt_clear(a, i);
	}
	for (uint32_t b = 0; b < 2 * t->meta->buckets; b++)
		for (uint32_t at = 0; at < LB_UDP_SLOTS; at++)
			if (t->index[b].slot[at] && !adopt_slot_is_right(t, b, at))
				__atomic_store_n(&t->index[b].slot[at], 0, __ATOMIC_RELAXED);
	for (uint32_t i = 0; i < t->meta->used; i++) {
		if (!adopt_is_in_use(&t->flows[i]) || adopt_link(t, i))
			continue;
		a->result->damaged++;
		adopt_clear(a, i);
	}
}

/* --- rule and backend ------------------------------------------------------------------------- */

/* A flow belongs to the rule at its address, whatever its name. Without one, it is only logged. */
static const struct lb_rule *adopt_find_rule(const struct adopt *a, const struct owner *o)
{
	if (o->listener)
		return o->listener->rule;
	lb_list_for_each (node, &a->udp->common->listeners) {
		const struct lb_rule *rule =
			lb_container_of(node, struct lb_udp_listener, node)->rule;

		if (lb_hash_name(rule->config->name) == o->hash)
			return rule;
	}
	return NULL;
}

/* Returns what lb.yaml calls a backend, whose name may have lost the address; or NULL. */
static const char *adopt_backend_name(const struct lb_rule_config *rule, uint32_t backend_hash)
{
	for (size_t i = 0; i < rule->backends_count; i++)
		if (lb_hash_name(rule->backends[i].addr) == backend_hash)
			return rule->backends[i].addr;
	return NULL;
}

struct lb_backend *lb_udp_adopt_backend(const struct lb_rule *rule, uint32_t backend_hash,
					const struct lb_addr *addr)
{
	const char *name = adopt_backend_name(rule->config, backend_hash);
	char text[LB_ADDR_STR_MAX];

	return lb_pool_adopt(rule->pool, rule->config, name ?: lb_addr_format(addr, text), addr);
}

static const struct owner *adopt_owner_of(struct adopt *a, const struct lb_udp_flow *f)
{
	const struct lb_udp_key *key = &f->side[LB_LEG_BACKEND].key;
	const struct lb_addr own = lb_udp_key_own(&f->side[LB_LEG_CLIENT].key);
	const struct lb_addr addr = lb_udp_key_peer(key);
	const struct lb_udp_listener *l = lb_udp_listener_at(a->udp, &own);
	uint64_t hash =
		lb_hash_mix(lb_udp_pair(key->peer[3], key->peer_port ^ f->rule) ^ (uintptr_t)l);
	struct owner *o = &a->owners[hash % OWNERS];

	if (o->known && o->listener == l && o->hash == f->rule && lb_addr_equal(&o->addr, &addr))
		return o;
	lb_pool_put(&o->backend);
	*o = (struct owner){.known = true, .listener = l, .hash = f->rule, .addr = addr};
	o->rule = adopt_find_rule(a, o);
	if (o->rule)
		o->backend = lb_udp_adopt_backend(o->rule, f->backend_hash, &addr);
	return o;
}

/* --- entries ---------------------------------------------------------------------------------- */

void lb_udp_adopt_enter(struct lb_udp_entry *e, struct lb_backend *backend)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_addr client = lb_udp_client_of(f);

	f->rule = lb_hash_name(e->rule->config->name);
	lb_slots_adopt_all(&e->slots, backend, &client);
	lb_udp_offload_follow_rule(e);
	lb_udp_offload_note_path(e, false);
	lb_account_open(e->udp->opts.account, e->rule, 1);
	lb_udp_watch(e);
}

void lb_udp_adopt_follow(struct lb_udp_entry *e)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_addr client = lb_udp_client_of(f), own = lb_udp_own_of(f);
	const struct lb_addr server = lb_udp_key_peer(&f->side[LB_LEG_BACKEND].key);
	const struct lb_udp_listener *l = lb_udp_listener_at(e->udp, &own);
	struct lb_backend *backend = NULL;

	f->rule = lb_hash_name(e->rule->config->name);
	if (l && l->rule != e->rule && lb_pool_has(l->rule->pool, &server))
		backend = lb_udp_adopt_backend(l->rule, f->backend_hash, &server);
	if (!backend)
		return;
	lb_udp_account(e);
	lb_udp_unwatch(e);
	lb_account_open(e->udp->opts.account, e->rule, -1);
	lb_slots_release(&e->slots, &client);
	__atomic_store_n(&e->rule, l->rule, __ATOMIC_RELAXED);
	lb_udp_adopt_enter(e, backend);
	lb_pool_put(&backend);
}

/* Whether the flow of <e> cannot go on here. *ret is then the reason. */
static bool adopt_must_end(struct lb_udp_entry *e, enum lb_reason *ret)
{
	*ret = LB_REASON_DRAINED;
	if (!lb_udp_is_reached(e) || lb_udp_lost_backend(e, ret))
		return true;
	*ret = LB_REASON_NO_PORT;
	return !e->port || !lb_udp_client_port_follow(e);
}

/* Returns whether the flow goes on. */
static bool adopt_open_flow(struct adopt *a, struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct owner *o = adopt_owner_of(a, f);
	uint64_t spread_ms = LB_UDP_PAUSE_MS + lb_udp_number(e) % SPREAD_MS;
	enum lb_reason reason;

	e->carrier = LB_CARRIER_RELAY;
	e->answered = f->first_ns && f->counted_datagrams[LB_LEG_BACKEND];
	if (!o->backend) {
		lb_udp_end_orphan(e);
		return false;
	}
	e->rule = o->rule;
	lb_udp_adopt_enter(e, o->backend);
	lb_udp_copy_adopt(e);
	if (adopt_must_end(e, &reason)) {
		lb_udp_end(e, reason, 0);
		return false;
	}
	if (e->timer.due_ms > lb_loop_now_ms(e->udp->loop) + spread_ms)
		lb_timer_start(e->udp->loop, &e->timer, spread_ms);
	return true;
}

/* An answer that has come in time may still wait in the socket, so each port rests a bit more. */
static void adopt_rest(const struct adopt *a, struct lb_udp_entry *e)
{
	uint64_t until_ns = MAX(lb_udp_flow_of(e)->rest_until_ns, a->now_ns);

	lb_timer_start(e->udp->loop, &e->timer,
		       (until_ns - lb_loop_now_ns(e->udp->loop)) / NS_PER_MS + LB_UDP_PAUSE_MS);
}

/* Deals out the local ports. */
static struct lb_udp *adopt_reader_of(const struct lb_udp *home, uint16_t port)
{
	return home->common->shards[port % (home->index + 1)];
}

/* A flow goes to the reader of its port if it may, so its answers need no message. */
struct lb_udp *lb_udp_shard_for(struct lb_udp *home, uint16_t port)
{
	return home->common->home_listeners ? home : adopt_reader_of(home, port);
}

static struct lb_udp *adopt_keeper_of(struct lb_udp *home, const struct lb_udp_flow *f)
{
	const struct lb_addr own = lb_udp_own_of(f);

	if (f->from_client || !lb_udp_listener_at(home, &own))
		return home;
	return lb_udp_shard_for(home, ntohs(f->side[LB_LEG_BACKEND].key.own_port));
}

static void adopt_entry(struct adopt *a, uint32_t entry)
{
	struct lb_udp_flow *f = &a->table->flows[entry];
	struct lb_udp_entry *e;
	bool is_free = lb_udp_stage_of(lb_udp_state(f)) == LB_UDP_FREE;

	if (!adopt_is_in_use(f)) {
		if (!is_free)
			adopt_clear(a, entry);
		lb_udp_entry_set_free(lb_udp_entry_init(a->udp, entry));
		return;
	}
	e = lb_udp_entry_init(adopt_keeper_of(a->udp, f), entry);
	e->port = lb_udp_ports_adopt(e->udp->ports, lb_udp_socket_key(f), f->from_client);
	if (f->from_client)
		lb_udp_client_port_adopt(e);
	if (lb_udp_stage_of(lb_udp_state(f)) == LB_UDP_RESTING)
		adopt_rest(a, e);
	else if (adopt_open_flow(a, e))
		a->result->adopted++;
	else
		a->result->ended++;
}

/* Begins a barrier, also for workers that have not been asked before. */
static struct lb_udp *adopt_barrier(struct lb_udp *home)
{
	home->common->others_run = true;
	return lb_udp_barrier_begin(home);
}

void lb_udp_add_ports(struct lb_udp *u, const struct lb_udp_port_fd *ports, uint32_t count)
{
	LB_AUTO(lb_udp_barrier_end) struct lb_udp *home = adopt_barrier(u);

	for (const struct lb_udp_port_fd *p = ports; p < ports + count; p++)
		if (!lb_udp_ports_add(adopt_reader_of(home, p->number)->ports, *p) &&
		    u->common->by_port[p->number])
			lb_udp_ports_find(u->ports, p->number)->yielded = true;
}

/*
 * A release with the path `nat` gives its listeners a socket filter, and a killed daemon leaves it
 * on those that a service manager keeps. Without the filter, its program begins no further flow.
 * Linux counts what the filter has taken as dropped, but that was no overflow.
 */
static void adopt_listeners(struct lb_udp *u, bool after_kill)
{
	lb_list_for_each (node, &u->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		if (after_kill)
			(void)setsockopt(l->socket.fd, SOL_SOCKET, SO_DETACH_BPF, &(int){0},
					 sizeof(int));
		l->overflows = lb_udp_overflows_of(l->socket.fd);
	}
}

void lb_udp_adopt(struct lb_udp *u, struct lb_udp_adoption *adoption)
{
	LB_AUTO(lb_udp_barrier_end) struct lb_udp *home = adopt_barrier(u);
	struct adopt a = {home, &u->opts.table, adoption, lb_clock_ns(), {{0}}};

	adopt_listeners(u, !adoption->orderly && a.table->meta->used);
	if (!adoption->orderly)
		adopt_repair(&a);
	if (u->offload)
		u->offload->was_unwatched = !adoption->orderly;
	for (uint32_t i = 0; i < a.table->meta->used; i++)
		adopt_entry(&a, i);
	for (uint32_t i = 0; i < OWNERS; i++)
		lb_pool_put(&a.owners[i].backend);
	lb_udp_client_port_sweep(u);
	lb_udp_for_each_shard (s, u)
		lb_udp_evict_adopt(s);
	lb_udp_resume(u);
}

/* --- towards the next daemon ------------------------------------------------------------------ */

static void adopt_hold_datagrams(struct lb_udp *u, int times)
{
	lb_timer_stop(u->loop, &u->common->caught_up);
	lb_list_for_each (node, &u->common->listeners)
		lb_udp_socket_hold(lb_container_of(node, struct lb_udp_listener, node)->socket,
				   times);
}

static void adopt_on_caught_up(struct lb_timer *t)
{
	adopt_hold_datagrams(lb_container_of(t, struct lb_udp_common, caught_up)->shards[0]->home,
			     1);
}

void lb_udp_pause(struct lb_udp *u)
{
	LB_UDP_BARRIER(u);

	lb_udp_close_flow_sockets(u, 0);
	lb_udp_settle(u);
	lb_udp_for_each_shard (s, u)
		s->paused = true;
	lb_udp_ports_pause(u->ports, true);
}

void lb_udp_resume(struct lb_udp *u)
{
	LB_UDP_BARRIER(u);

	lb_udp_for_each_shard (s, u)
		s->paused = false;
	lb_timer_stop(u->loop, &u->common->caught_up);
	lb_timer_init(&u->common->caught_up, adopt_on_caught_up);
	lb_timer_start(u->loop, &u->common->caught_up, HOLD_MS);
	lb_udp_offload_start(u);
	lb_udp_ports_offer(u->ports, false);
	lb_udp_range_offer_outlets(u, false);
	lb_udp_ports_pause(u->ports, false);
	lb_udp_for_each_shard (s, u)
		lb_udp_sweep(s);
	lb_list_for_each (node, &u->common->listeners)
		lb_udp_watch_resume(u->loop,
				    &lb_container_of(node, struct lb_udp_listener, node)->watch);
}

uint32_t lb_udp_list_ports(struct lb_udp *u, uint32_t skip, struct lb_udp_port_fd *ret)
{
	adopt_hold_datagrams(u, HOLD_TIMES);
	return lb_udp_ports_list(u->ports, skip, ret);
}

static const struct lb_rule *adopt_no_rule(const struct lb_addr *addr, void *arg)
{
	return NULL;
}

/*
 * The table may have other clients by now, so `client_connection_limit` keeps the old ones. No
 * client comes to the rule any more.
 */
static void adopt_forget(struct lb_udp_entry *e)
{
	lb_timer_stop(e->udp->loop, &e->timer);
	if (!e->rule)
		return;
	lb_udp_unwatch(e);
	lb_account_open(e->udp->opts.account, e->rule, -1);
	lb_slots_release(&e->slots, NULL);
	lb_udp_history_free(&e->history);
	e->rule = NULL;
}

void lb_udp_hand_over(struct lb_udp *u)
{
	LB_UDP_BARRIER(u);

	lb_udp_hand_listeners(u, adopt_no_rule, NULL, NULL);
	for (uint32_t i = 0; i < u->opts.table.meta->entries && u->entries[i].udp; i++)
		adopt_forget(&u->entries[i]);
	lb_udp_range_close_outlets(u);
	lb_udp_for_each_shard (s, u) {
		lb_udp_offload_stop(s);
		lb_udp_ports_close_all(s->ports);
	}
}
