/* SPDX-License-Identifier: MIT */
/* See prepare.h. */
#include "udp/nat/prepare.h"

#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>

#include <lb/flow.h>

#include "backend/balance/method.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "config/portless.h"
#include "config/source.h"
#include "host/conntrack.h"
#include "kernel/udp/program.h"
#include "rule/limits/acl.h"
#include "rule/paths.h"
#include "udp/nat/stock.h"
#include "udp/offload/offload.h"
#include "udp/shard.h"

#define NS_PER_MS 1000000ull
/* While turns are taken, a stock is filled so often, with enough for so many of these ticks. */
#define TICK_MS     4u
#define TICKS_AHEAD 4u
#define DEPTH_MIN   8u
/* So often its entries are prolonged. */
#define RENEW_MS 100u
/* So soon its flows are entered if peers wait to hear of them (lb_udp_table_note()). */
#define FOLLOWED_MS 20u
/* With `auto`, a rule has a stock from 2000 new flows a second on, and for some time after. */
#define MANY_MS    100u
#define MANY_FLOWS 200u
#define QUIET_MS   2000u
#define SERVED_MAX (LB_UDP_ADDRESSES / LB_UDP_STOCKS)

struct lb_udp_stocker {
	struct lb_timer timer;
	uint32_t number; /* of its stock */
	uint32_t depth;
	uint32_t head_at_tick;
	uint64_t renewed_ms;
	struct lb_udp_pace pace; /* of its turns */
	bool has_entries;
	bool leases_changed;
	uint32_t served_count;
	struct lb_udp_address served[SERVED_MAX];
	struct lb_udp_stock_handle stock;
};

/* --- which rules ------------------------------------------------------------------------------ */

/* Whether a turn can be taken before its client is known, and long before it is counted. */
static bool prepare_can_select_ahead(const struct lb_rule_config *config)
{
	enum lb_nat_method how = lb_balance_methods[config->balance]->in_kernel.method;

	for (size_t i = 0; i < config->backends_count; i++)
		if (config->backends[i].max_connections)
			return false;
	return (how == LB_NAT_BY_TURN || how == LB_NAT_BY_ORDER) && !config->sticky.enabled &&
	       !config->max_connections && !config->backend_connection_limit &&
	       !config->client_connection_limit && !config->rate_limit.enabled &&
	       !lb_config_has_portless(config);
}

static bool prepare_acl_fits(const struct lb_rule *rule)
{
	const struct lb_acl *acl = __atomic_load_n(&rule->acl, __ATOMIC_ACQUIRE);
	uint32_t v4 = 0, v6 = 0;

	if (acl) {
		(void)lb_acl_v4_nodes(acl, &v4);
		(void)lb_acl_v6_nodes(acl, &v6);
	}
	return MAX(v4, v6) <= LB_UDP_STOCK_NODES;
}

static enum lb_why prepare_why_not(const struct lb_rule *rule)
{
	const struct lb_rule_config *config = rule->config;
	enum lb_why why = lb_rule_why_not(config, LB_CARRIER_NAT);

	if (why)
		return why;
	if (lb_config_rule_has_source_client(config))
		return LB_WHY_SOURCE;
	if (!prepare_can_select_ahead(config))
		return LB_WHY_STATEFUL;
	return prepare_acl_fits(rule) ? LB_WHY_NONE : LB_WHY_BACKENDS;
}

/* Adds new <flows> of <rule> to <pace>, and notes when they are many. */
static void prepare_count(struct lb_udp *u, const struct lb_rule *rule, struct lb_udp_pace *pace,
			  uint32_t flows)
{
	uint64_t now_ms = lb_loop_now_ms(u->loop);

	if (now_ms >= __atomic_load_n(&pace->since_ms, __ATOMIC_RELAXED) + MANY_MS) {
		__atomic_store_n(&pace->since_ms, now_ms, __ATOMIC_RELAXED);
		__atomic_store_n(&pace->flows, 0, __ATOMIC_RELAXED);
	}
	if (__atomic_add_fetch(&pace->flows, flows, __ATOMIC_RELAXED) >= MANY_FLOWS)
		__atomic_store_n(&u->common->many_ms[rule->index % LB_UDP_BUSY_RULES], now_ms,
				 __ATOMIC_RELAXED);
}

/* Whether `auto` leaves <rule> to the daemon. */
static bool prepare_is_quiet(const struct lb_udp *u, const struct lb_rule *rule, uint64_t now_ms)
{
	uint64_t many_ms = __atomic_load_n(&u->common->many_ms[rule->index % LB_UDP_BUSY_RULES],
					   __ATOMIC_RELAXED);

	return rule->config->acceleration == LB_ACCELERATION_AUTO &&
	       (!many_ms || now_ms >= many_ms + QUIET_MS);
}

enum lb_why lb_udp_why_not_nat(const struct lb_udp *u, const struct lb_rule *rule)
{
	enum lb_why why = prepare_why_not(rule);

	if (why)
		return why;
	/* First the lasting reason, so that the answer does not change with the load. */
	if (lb_conntrack_is_used())
		return LB_WHY_CONNTRACK;
	return prepare_is_quiet(u, rule, lb_clock_ms()) ? LB_WHY_FEW_FLOWS : LB_WHY_NONE;
}

/* What this host may do to datagrams that a prepared flow would bypass. */
static enum lb_why prepare_why_not_here(const struct lb_udp *u)
{
	if (lb_udp_conntrack_is_used(u->offload))
		return LB_WHY_CONNTRACK;
	return lb_udp_conntrack_has_seen_nat(u->offload) ? LB_WHY_UNSEEN : LB_WHY_NONE;
}

static enum lb_why prepare_why_not_at(struct lb_udp_listener *l)
{
	uint8_t known = __atomic_load_n(&l->nat.why, __ATOMIC_RELAXED);

	if (!known) {
		known = (uint8_t)(prepare_why_not(l->rule) + 1);
		__atomic_store_n(&l->nat.why, known, __ATOMIC_RELAXED);
	}
	return known - 1;
}

bool lb_udp_wants_stock(const struct lb_udp *u, struct lb_udp_listener *l)
{
	return u->offload && !u->stop_ns && !prepare_why_not_at(l) &&
	       !prepare_is_quiet(u, l->rule, lb_loop_now_ms(u->loop)) && !prepare_why_not_here(u);
}

/* --- the life of a stock ---------------------------------------------------------------------- */

static struct lb_udp_stocker *prepare_stocker_of(const struct lb_udp *u, const struct lb_rule *rule)
{
	for (uint32_t i = 0; i < u->stockers_end; i++)
		if (u->stockers[i] && u->stockers[i]->stock.rule == rule)
			return u->stockers[i];
	return NULL;
}

static void prepare_close(struct lb_udp_stocker *s)
{
	struct lb_udp *u = s->stock.udp;

	for (uint32_t i = 0; i < s->served_count; i++)
		(void)lb_udp_program_serve(u->opts.program, &s->served[i], NULL);
	lb_udp_stock_fini(&s->stock);
	lb_timer_stop(u->loop, &s->timer);
	u->stockers[s->number] = NULL;
	while (u->stockers_end && !u->stockers[u->stockers_end - 1])
		__atomic_fetch_sub(&u->stockers_end, 1, __ATOMIC_RELAXED);
	free(s);
}

/* The time to the next tick of a stock from which no turn was taken. */
static uint64_t prepare_idle_ms(const struct lb_udp_stocker *s)
{
	bool is_followed =
		s->stock.udp->opts.table.changed && !lb_udp_counts_answers(s->stock.rule);

	return is_followed && s->has_entries ? FOLLOWED_MS : RENEW_MS;
}

static void prepare_on_tick(struct lb_timer *t)
{
	struct lb_udp_stocker *s = lb_container_of(t, struct lb_udp_stocker, timer);
	struct lb_udp *u = s->stock.udp;
	uint32_t head = __atomic_load_n(&s->stock.mapped->head, __ATOMIC_RELAXED);
	uint32_t taken = head - s->head_at_tick;
	uint64_t now_ms = lb_loop_now_ms(u->loop);
	bool renews = s->leases_changed || now_ms - s->renewed_ms >= RENEW_MS;

	prepare_count(u, s->stock.rule, &s->pace, taken);
	if (prepare_why_not_here(u) || prepare_is_quiet(u, s->stock.rule, now_ms)) {
		prepare_close(s);
		return;
	}
	/* The flush may begin a flow, and prepare_make_room() must not take this stock for it. */
	lb_timer_start(u->loop, t, RENEW_MS);
	/* A datagram that the host refuses to send revokes its lease. */
	lb_udp_flush(u);
	s->head_at_tick = head;
	s->depth = MAX(s->depth - s->depth / 8, TICKS_AHEAD * taken);
	s->depth = MIN(MAX(s->depth, DEPTH_MIN), LB_UDP_STOCK_TURNS);
	s->has_entries = lb_udp_stock_fill(&s->stock, s->depth, renews);
	if (renews)
		s->renewed_ms = now_ms;
	s->leases_changed = false;
	if (s->has_entries || s->stock.rule->config->acceleration == LB_ACCELERATION_AUTO)
		lb_timer_start(u->loop, t, taken ? TICK_MS : prepare_idle_ms(s));
	else
		lb_timer_stop(u->loop, t);
}

static void prepare_tick_within(struct lb_udp_stocker *s, uint64_t ms)
{
	struct lb_loop *loop = s->stock.udp->loop;

	if (!s->timer.armed || s->timer.due_ms > lb_loop_now_ms(loop) + ms + 1)
		lb_timer_start(loop, &s->timer, ms);
}

/* Returns the number of a free stock, or LB_UDP_STOCKS. A stock that is at rest makes room. */
static uint32_t prepare_make_room(struct lb_udp *u)
{
	for (uint32_t i = 0; i < LB_UDP_STOCKS; i++)
		if (!u->stockers[i])
			return i;
	for (uint32_t i = 0; i < LB_UDP_STOCKS; i++) {
		if (!u->stockers[i]->timer.armed) {
			prepare_close(u->stockers[i]);
			return i;
		}
	}
	return LB_UDP_STOCKS;
}

static struct lb_udp_stocker *prepare_open(struct lb_udp *u, const struct lb_rule *rule)
{
	uint32_t number = prepare_make_room(u);
	struct lb_udp_stocker *s;
	struct lb_udp_stock *mapped;

	if (number == LB_UDP_STOCKS || prepare_why_not(rule))
		return NULL;
	s = calloc(1, sizeof(*s));
	if (!s)
		return NULL;
	mapped = &lb_udp_program_stocks(u->opts.program)[number];
	mapped->rule = rule->index;
	if (!lb_udp_stock_init(&s->stock, u, rule, mapped)) {
		free(s);
		return NULL;
	}
	lb_timer_init(&s->timer, prepare_on_tick);
	s->number = number;
	s->head_at_tick = mapped->head;
	u->stockers[number] = s;
	__atomic_store_n(&u->stockers_end, MAX(u->stockers_end, number + 1), __ATOMIC_RELAXED);
	return s;
}

void lb_udp_close_stocks(struct lb_udp *u)
{
	while (u->stockers_end)
		prepare_close(u->stockers[u->stockers_end - 1]);
	lb_list_for_each (node, &u->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);

		if (l->nat.stamps)
			(void)setsockopt(l->socket.fd, SOL_SOCKET, SO_DETACH_BPF, &(int){0},
					 sizeof(int));
		lb_udp_discount_stamps(l);
		l->nat.stamps = NULL;
		__atomic_store_n(&l->nat.why, 0, __ATOMIC_RELAXED);
		__atomic_store_n(&l->nat.pace.flows, 0, __ATOMIC_RELAXED);
	}
	u->common->witnesses = 0;
}

void lb_udp_discount_stamps(struct lb_udp_listener *l)
{
	if (l->nat.stamps)
		l->overflows += __atomic_exchange_n(l->nat.stamps, 0, __ATOMIC_RELAXED);
}

/* --- flows of the daemon ---------------------------------------------------------------------- */

static bool prepare_attach_witness(struct lb_udp *u, struct lb_udp_listener *l)
{
	int witness = lb_udp_program_witness_fd(u->opts.program);
	socklen_t size = sizeof(l->nat.cookie);

	if (l->nat.stamps)
		return true;
	if (u->common->witnesses == LB_UDP_ADDRESSES ||
	    getsockopt(l->socket.fd, SOL_SOCKET, SO_COOKIE, &l->nat.cookie, &size) ||
	    setsockopt(l->socket.fd, SOL_SOCKET, SO_ATTACH_BPF, &witness, sizeof(witness)))
		return false;
	l->nat.number = u->common->witnesses++;
	l->nat.stamps = &lb_udp_program_stocks_common(u->opts.program)->stamps[l->nat.number];
	return true;
}

/*
 * Lets the stock serve the address that the client with <key> has sent to. A wildcard would also
 * cover broadcasts, and datagrams that this host only routes. Returns what prevents that.
 */
static enum lb_why prepare_serve(struct lb_udp_stocker *s, struct lb_udp_listener *l,
				 const struct lb_udp_key *key)
{
	struct lb_udp_address address = {.port = key->own_port};

	memcpy(address.addr, key->own, sizeof(address.addr));
	for (uint32_t i = 0; i < s->served_count; i++)
		if (!memcmp(&s->served[i], &address, sizeof(address)))
			return LB_WHY_NONE;
	if (s->served_count == SERVED_MAX)
		return LB_WHY_BACKENDS;
	if (!prepare_attach_witness(s->stock.udp, l) ||
	    lb_udp_program_serve(s->stock.udp->opts.program, &address,
				 &(struct lb_udp_served){l->nat.cookie, s->number, l->nat.number}))
		return LB_WHY_REFUSED;
	s->served[s->served_count++] = address;
	return LB_WHY_NONE;
}

static enum lb_why prepare_for(struct lb_udp *u, struct lb_udp_listener *l,
			       const struct lb_udp_key *key)
{
	struct lb_udp_stocker *s = prepare_stocker_of(u, l->rule);
	enum lb_why why;

	prepare_count(u, l->rule, &l->nat.pace, 1);
	if (prepare_is_quiet(u, l->rule, lb_loop_now_ms(u->loop)))
		return LB_WHY_FEW_FLOWS;
	why = prepare_why_not_here(u);
	if (why)
		return why;
	if (u != u->home)
		return LB_WHY_LEASE;
	if (!s)
		s = prepare_open(u, l->rule);
	if (!s)
		return LB_WHY_BACKENDS;
	why = prepare_serve(s, l, key);
	prepare_tick_within(s, TICK_MS);
	return why ? why : LB_WHY_LEASE;
}

enum lb_why lb_udp_note_begun(struct lb_udp_entry *e)
{
	const struct lb_udp_key *key = &lb_udp_flow_of(e)->side[LB_LEG_CLIENT].key;
	const struct lb_addr own = lb_udp_key_own(key);
	struct lb_udp_listener *l = lb_udp_listener_at(e->udp, &own);

	if (!l || l->rule != e->rule || e->udp->stop_ns)
		return LB_WHY_CHANGING;
	return prepare_why_not_at(l) ?: prepare_for(e->udp, l, key);
}

uint64_t lb_udp_take_turn(struct lb_udp *u, const struct lb_rule *rule)
{
	struct lb_udp_stocker *s = prepare_stocker_of(u, rule);

	return s ? lb_udp_stock_take_turn(&s->stock) : 0;
}

/* --- leases ----------------------------------------------------------------------------------- */

static struct lb_source *prepare_source_of(const struct lb_udp_entry *e, struct lb_addr *own)
{
	*own = lb_udp_key_own(&lb_udp_flow_of(e)->side[LB_LEG_BACKEND].key);
	lb_addr_set_port(own, 0);
	return lb_sources_find(__atomic_load_n(&e->backend->sources, __ATOMIC_ACQUIRE), own);
}

void lb_udp_grant_lease(const struct lb_udp_entry *e)
{
	struct lb_udp_stocker *s = prepare_stocker_of(e->udp, e->rule);
	uint64_t now_ns = lb_loop_now_ns(e->udp->loop), lease_ms = e->udp->opts.lease_ms;
	uint32_t epoch = e->udp->opts.table.meta->epoch;
	struct lb_udp_lease *lease;
	struct lb_source *source;
	struct lb_addr own, now;

	if (!s)
		return;
	source = prepare_source_of(e, &own);
	/* A flow keeps its address when `source` or a route changes. New ones must not get it. */
	now = lb_udp_source_address(e->udp, e->backend, source);
	if (!lb_addr_equal(&now, &own))
		return;
	lease = &source->lease;
	if (lease->epoch != epoch || !lb_addr_equal(&lease->own, &own))
		*lease = (struct lb_udp_lease){.own = own, .epoch = epoch};
	/* Each change costs a walk over the stock. */
	if (now_ns - lease->granted_ns <
	    (lease_ms ? MIN(lease_ms / 2, RENEW_MS) : RENEW_MS) * NS_PER_MS)
		return;
	lease->granted_ns = now_ns;
	s->leases_changed = true;
	lb_timer_start(e->udp->loop, &s->timer, 0);
}

void lb_udp_revoke_lease(const struct lb_udp_entry *e)
{
	struct lb_udp_stocker *s = prepare_stocker_of(e->udp, e->rule);
	struct lb_addr own;

	__atomic_store_n(&prepare_source_of(e, &own)->lease.epoch, 0, __ATOMIC_RELAXED);
	if (s)
		s->leases_changed = true;
}

/* --- for all stocks --------------------------------------------------------------------------- */

uint32_t *lb_udp_lock_client(struct lb_udp *u, const struct lb_udp_key *key)
{
	uint64_t hash;
	uint32_t *lock;

	/* The home may open a stock at any moment. */
	if (u == u->home ? !u->stockers_end : !u->offload)
		return NULL;
	hash = lb_udp_hash(key, u->opts.table.meta->secret);
	/* Neither a program nor another shard keeps it for long. */
	while (!(lock = lb_udp_try_lock(lb_udp_program_stocks_common(u->opts.program), hash)))
		sched_yield();
	return lock;
}

void lb_udp_unlock_client(uint32_t **lock)
{
	if (*lock)
		lb_udp_unlock(LB_TAKE_PTR(*lock));
}

void lb_udp_collect(struct lb_udp *u)
{
	for (uint32_t i = 0; i < u->stockers_end; i++)
		if (u->stockers[i])
			lb_udp_stock_collect(&u->stockers[i]->stock);
}

void lb_udp_refill(struct lb_udp *u)
{
	for (uint32_t i = 0; i < u->stockers_end; i++) {
		struct lb_udp_stocker *s = u->stockers[i];

		if (s && __atomic_load_n(&s->stock.mapped->closed, __ATOMIC_RELAXED))
			prepare_tick_within(s, 0);
	}
}

bool lb_udp_withdraw(struct lb_udp *u)
{
	bool any = false;

	for (uint32_t i = 0; i < u->stockers_end; i++) {
		struct lb_udp_stocker *s = u->stockers[i];

		if (!s || !s->has_entries)
			continue;
		any |= lb_udp_stock_withdraw(&s->stock);
		s->has_entries = false;
	}
	lb_udp_note_scarcity(u);
	return any;
}
