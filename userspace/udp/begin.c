/* SPDX-License-Identifier: MIT */
/*
 * Begins flows. Access lists and limits come first, in the order of TCP: a source address proves
 * nothing, so a refused datagram takes neither an entry nor a port, and gets no answer.
 */
#include <string.h>

#include <lb/flow.h>

#include "backend/balance/select.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/server_addr.h"
#include "rule/limits/rate_limit.h"
#include "rule/refusal.h"
#include "udp/client_port.h"
#include "udp/copy/copy.h"
#include "udp/evict.h"
#include "udp/lane.h"
#include "udp/offload/offload.h"
#include "udp/shard.h"

/* Most backends that a client passes because they have no port or route for it. */
#define PASSED_MAX 64u

/* A client on its way to a flow, and what it holds so far. */
struct begin {
	struct lb_udp *udp;
	const struct lb_udp_client *client;
	struct lb_tried *tried;
	struct lb_origin origin; /* only for `source: client`: see begin_origin() */
	LB_FLOW_SLOTS(rule);
	struct lb_udp_entry *entry;
	enum lb_reason reason; /* why it has not got further */
	struct lb_udp *onward; /* the shard that has to go on with it */
	bool is_late;          /* its flow has just gone to another node */
};

static bool begin_refuse(struct begin *b, enum lb_reason reason)
{
	b->reason = reason;
	return false;
}

/* --- other shards ----------------------------------------------------------------------------- */

static bool begin_pass_on(struct begin *b, struct lb_udp *to)
{
	b->onward = to;
	return false;
}

/*
 * Passes the client on if another shard can free an entry, or with <key> a port between its
 * addresses. Returns whether there is one.
 */
static bool begin_finds_room_elsewhere(struct begin *b, const struct lb_udp_key *key)
{
	const struct lb_udp_question *q = b->client->question;

	if (!q || q->listener->needs_home)
		return false;
	lb_udp_for_each_shard (s, b->udp) {
		if (s != b->udp && lb_udp_lane_may_pass(q->lane, s) && lb_udp_evict_has_any(s, key))
			b->onward = s;
	}
	return b->onward;
}

/* --- admission -------------------------------------------------------------------------------- */

static bool begin_is_allowed(struct begin *b)
{
	return !lb_rule_refuses(b->rule, &b->client->addr, &b->reason);
}

static bool begin_admit(struct begin *b)
{
	const struct lb_udp_client *c = b->client;
	struct lb_rate_limit *rate = __atomic_load_n(&c->rule->rate_limit, __ATOMIC_ACQUIRE);
	uint64_t now_ns = lb_loop_now_ns(b->udp->loop), until_ns;

	if (!lb_slots_take_client(&b->slots, &c->addr, now_ns))
		return begin_refuse(b, LB_REASON_CLIENT_LIMIT);
	if (rate && !c->history && !(c->question && c->question->has_paid) &&
	    lb_rate_limit_take(rate, &c->addr, lb_clock_ns(), &until_ns) != LB_RATE_LIMIT_TAKEN)
		return begin_refuse(b, LB_REASON_RATE_LIMITED);
	return lb_slots_take_rule(&b->slots) || begin_refuse(b, LB_REASON_RULE_LIMIT);
}

/* --- a backend and a port --------------------------------------------------------------------- */

static const struct lb_origin *begin_origin(struct begin *b)
{
	if (b->origin.kind == LB_ORIGIN_UNKNOWN)
		b->origin = lb_origin_of(&b->client->addr, lb_loop_now_ns(b->udp->loop));
	return &b->origin;
}

/* As for TCP: the tier that serves, then backups that no check decides on, then ejected ones. */
static bool begin_select(struct begin *b)
{
	const struct lb_rule *rule = b->rule;
	bool checked = rule->config->health_check.enabled, full;
	struct lb_select_ask ask = {
		.source = lb_select_source_of(&b->client->addr),
		.tried = lb_tried_ids(b->tried),
		.tried_count = b->tried->count,
		.backups = LB_SELECT_BACKUPS_WHEN_FULL,
		.sticky = b->sticky,
	};

	if (__atomic_load_n(&rule->pool->keeps_clients, __ATOMIC_RELAXED))
		ask.origin = begin_origin(b);
	if (!ask.tried_count && b->client->question)
		ask.selected = b->client->question->selected;
	b->backend = lb_select_take(rule->select, &ask, &full);
	if (!b->backend && full)
		return begin_refuse(b, LB_REASON_BACKEND_LIMIT);
	if (!b->backend && ask.tried_count && !checked) {
		struct lb_select_ask backup = ask;

		backup.backups = LB_SELECT_BACKUPS_ONLY;
		b->backend = lb_select_take(rule->select, &backup, NULL);
	}
	if (!b->backend && rule->config->passive_health.enabled) {
		ask.ejected = LB_SELECT_EJECTED_ANY;
		ask.since_ms = lb_loop_now_ms(b->udp->loop);
		b->backend = lb_select_take_ejected(rule->select, &ask, !checked, ask.since_ms);
	}
	if (!b->backend && ask.origin && !ask.tried_count &&
	    lb_select_serving(rule->select).tier != LB_SELECT_NO_TIER)
		return begin_refuse(b, LB_REASON_NO_SOURCE);
	return b->backend;
}

/* The key of answers that come to <own>. A backend without a port gets the one the client used. */
static struct lb_udp_key begin_backend_key(const struct begin *b, const struct lb_addr *own)
{
	const struct lb_addr to =
		lb_server_addr_at(&b->backend->addr, ntohs(b->client->key.own_port));

	return lb_udp_key_of(&to, own);
}

/* Selects another backend than one that has been silent to this client, if there is one. */
static void begin_pass_suspect(struct begin *b)
{
	uint64_t id = lb_udp_silence_take_suspect(b->udp, b->rule, &b->client->addr);

	if (!id || b->backend || b->tried->count || lb_tried_add(b->tried, id))
		return;
	(void)begin_select(b);
	lb_tried_clear(b->tried);
}

static bool begin_lacks_port(struct begin *b)
{
	__atomic_fetch_add(&b->backend->counts.no_ports, 1, __ATOMIC_RELAXED);
	return begin_refuse(b, LB_REASON_NO_PORT);
}

/* Takes the first source that has a free port, or else one with a flow to evict. */
static bool begin_draw_own_port(struct begin *b)
{
	struct lb_udp_key *key = &lb_udp_flow_of(b->entry)->side[LB_LEG_BACKEND].key;
	struct lb_source *sources[LB_SOURCES_MAX];
	struct lb_udp_key keys[LB_SOURCES_MAX];
	uint32_t entry = lb_udp_number(b->entry);
	uint32_t count =
		lb_sources_list(__atomic_load_n(&b->backend->sources, __ATOMIC_ACQUIRE), sources);

	for (uint32_t i = 0; i < count; i++) {
		const struct lb_addr own = lb_udp_source_address(b->udp, b->backend, sources[i]);

		if (!own.sa.sa_family) {
			lb_failed_tries_log(b->rule->config->name, b->backend, LB_TRY_UNREACHABLE,
					    "this host has no route to it", 1);
			lb_account_failed(b->udp->opts.account, b->rule, b->backend, 1, 0);
			return begin_refuse(b, LB_REASON_CONNECT_FAILED);
		}
		*key = begin_backend_key(b, &own);
		b->entry->port = lb_udp_ports_draw(b->udp->ports, key, entry);
		if (b->entry->port)
			return true;
		keys[i] = *key;
	}
	for (uint32_t i = 0; i < count; i++) {
		*key = keys[i];
		b->entry->port = lb_udp_evict_for_port(b->udp, key, entry);
		if (b->entry->port)
			return true;
	}
	for (uint32_t i = 0; i < count; i++)
		if (begin_finds_room_elsewhere(b, &keys[i]))
			return false;
	return begin_lacks_port(b);
}

static bool begin_draw_client_port(struct begin *b)
{
	struct lb_udp_key *key = &lb_udp_flow_of(b->entry)->side[LB_LEG_BACKEND].key;

	*key = begin_backend_key(b, &b->origin.addr);
	if (lb_udp_client_port_inherit(b->entry, &b->client->key))
		return true;
	b->entry->port = lb_udp_ports_draw(b->udp->ports, key, LB_UDP_NO_ENTRY);
	if (!b->entry->port)
		b->entry->port = lb_udp_evict_for_port(b->udp, key, LB_UDP_NO_ENTRY);
	if (!b->entry->port)
		return begin_lacks_port(b);
	if (!lb_udp_client_port_take(b->entry, b->client->key.peer_port))
		return true;
	lb_udp_ports_release(&b->entry->port, &lb_udp_flow_of(b->entry)->side[LB_LEG_BACKEND].key,
			     true);
	return begin_refuse(b, LB_REASON_NO_SOURCE);
}

/* Gives the entry its leg towards the backend. backend/source/origin.h says from which address. */
static bool begin_draw_port(struct begin *b)
{
	enum lb_origin_choice from = LB_FROM_OWN;

	if (lb_backend_keeps_clients(b->backend))
		from = lb_origin_choose(begin_origin(b), b->backend, lb_loop_now_ns(b->udp->loop));
	if (from == LB_FROM_NOWHERE)
		return begin_refuse(b, LB_REASON_NO_SOURCE);
	if (from != LB_FROM_CLIENT)
		return begin_draw_own_port(b);
	return b->udp == b->udp->home ? begin_draw_client_port(b) : begin_pass_on(b, b->udp->home);
}

/* Finds a backend with a port. The first to be tried is b->backend, if there is one. */
static bool begin_find_backend(struct begin *b)
{
	for (uint32_t i = 0; i < PASSED_MAX && (b->backend || begin_select(b)); i++) {
		uint64_t id = b->backend->id;

		if (begin_draw_port(b))
			return true;
		if (b->onward)
			break;
		lb_slots_release_backend(&b->slots);
		if (lb_tried_add(b->tried, id))
			break;
	}
	return false;
}

/* --- the flow --------------------------------------------------------------------------------- */

/* The client's key for its flow with the selected backend. */
static struct lb_udp_key begin_key(const struct begin *b)
{
	const struct lb_addr *client = &b->client->addr;
	struct lb_udp_key key = b->client->key;

	key.variant = client->sa.sa_family == AF_INET6 ? client->in6.sin6_scope_id : 0;
	if (b->rule->config->udp.per_datagram)
		key.variant ^= (uint32_t)b->backend->identity | 1u << 31;
	return key;
}

struct lb_udp_entry *lb_udp_entry_find_room(struct lb_udp *u)
{
	return lb_udp_entry_take(u) ?: lb_udp_evict_for_entry(u);
}

/* Gives b->entry a backend and both keys. Its flow is not OPEN yet. */
static bool begin_fill(struct begin *b)
{
	const struct lb_rule_config *config = b->rule->config;
	const struct lb_udp_table *table = &b->udp->opts.table;
	const struct lb_addr *client = &b->client->addr;
	struct lb_udp_flow *f;

	b->entry = lb_udp_entry_find_room(b->udp);
	if (!b->entry)
		return !begin_finds_room_elsewhere(b, NULL) && begin_refuse(b, LB_REASON_FULL);
	if (!begin_find_backend(b))
		return false;
	f = lb_udp_flow_of(b->entry);
	f->side[LB_LEG_CLIENT].key = begin_key(b);
	f->scope = client->sa.sa_family == AF_INET6 ? client->in6.sin6_scope_id : 0;
	f->answers = config->udp.answers == LB_ANSWERS_ANY ? 0 : config->udp.answers;
	f->rule = lb_hash_name(config->name);
	f->begin_ns = lb_loop_stamp_ns(b->udp->loop);
	f->side[LB_LEG_CLIENT].last_ns = lb_loop_now_ns(b->udp->loop);
	if ((f->from_client &&
	     !lb_udp_table_link(table, LB_LEG_BACKEND, lb_udp_number(b->entry))) ||
	    !lb_udp_table_link(table, LB_LEG_CLIENT, lb_udp_number(b->entry)))
		return begin_refuse(b, LB_REASON_FULL);
	return true;
}

/* Makes the flow OPEN. Its entry takes over all that <b> holds. */
static struct lb_udp_entry *begin_open(struct begin *b, struct lb_udp_history **history)
{
	struct lb_udp_entry *e = b->entry;

	e->slots = lb_slots_move(&b->slots);
	e->history = LB_TAKE_PTR(*history);
	lb_udp_offload_begin(e);
	lb_backend_count_connection(e->backend);
	lb_udp_set_stage(lb_udp_flow_of(e), LB_UDP_OPEN);
	lb_udp_watch(e);
	return e;
}

static void begin_count(struct begin *b)
{
	const struct lb_addr own = lb_udp_key_own(&b->client->key);

	lb_account_client(b->udp->opts.account, b->rule, &own);
	lb_account_open(b->udp->opts.account, b->rule, 1);
}

static void begin_log_refusal(const struct begin *b, const struct lb_flow_record *r)
{
	struct lb_account *account = b->udp->opts.account;
	const struct lb_refusal_lines of_tcp = account->refusals;
	LB_UDP_LOCKED(&b->udp->common->refusals_lock);

	account->refusals = b->udp->common->refusals;
	lb_account_end(account, b->client->rule, NULL, r);
	b->udp->common->refusals = account->refusals;
	account->refusals = of_tcp;
}

static void begin_give_up(struct begin *b)
{
	const struct lb_udp_client *c = b->client;
	const struct lb_addr own = lb_udp_key_own(&c->key);
	const struct lb_flow_record r = {
		.udp = true,
		.unawaited = b->udp->stop_ns,
		.client = &c->addr,
		.listener = &own,
		.carrier = LB_CARRIER_NONE,
		.reason = b->reason,
		.id = lb_flow_id(&c->addr, lb_loop_stamp_ns(b->udp->loop)),
	};

	if (b->onward && b->backend && c->question)
		c->question->selected = b->backend->id;
	if (b->entry)
		lb_udp_entry_give_back(b->entry);
	lb_slots_release(&b->slots, &c->addr);
	if (b->onward || b->is_late)
		return;
	lb_udp_warn_refused(b->udp, c->rule, b->reason);
	begin_count(b);
	begin_log_refusal(b, &r);
}

/* Returns the client's open flow. One that may not go on is ended first. */
static struct lb_udp_entry *begin_find(struct begin *b, const struct lb_udp_key *key)
{
	struct lb_udp_entry *e = lb_udp_find(b->udp, LB_LEG_CLIENT, key);
	enum lb_reason reason = LB_REASON_DRAINED;

	if (!e || (e->rule == b->rule && !lb_udp_lost_backend(e, &reason)))
		return e;
	lb_udp_end(e, reason, 0);
	return NULL;
}

/* With `udp.per_datagram`, the selected backend says which of its flows the client needs. */
static bool begin_look(struct begin *b, struct lb_udp_entry **ret)
{
	struct lb_udp_key key;

	if (!b->rule->config->udp.per_datagram) {
		*ret = begin_find(b, &b->client->key);
		b->is_late = !*ret && lb_udp_is_forgotten(b->udp, &b->client->key);
		return *ret || (!b->is_late && begin_is_allowed(b));
	}
	if (b->udp != b->udp->home)
		return begin_pass_on(b, b->udp->home);
	if (!begin_is_allowed(b) || !begin_select(b))
		return false;
	key = begin_key(b);
	*ret = begin_find(b, &key);
	if (*ret)
		lb_slots_release_backend(&b->slots);
	return true;
}

static struct lb_udp_entry *begin_flow(struct begin *b, struct lb_udp_history **history)
{
	struct lb_udp_entry *e = NULL;

	if (begin_look(b, &e) && (e || begin_admit(b))) {
		if (e)
			return e;
		if (b->client->question)
			b->client->question->has_paid = true;
		lb_slots_hold_sticky(&b->slots, &b->client->addr, NULL);
		begin_pass_suspect(b);
		if (begin_fill(b)) {
			begin_count(b);
			b->entry->unawaited = b->udp->stop_ns;
			return begin_open(b, history);
		}
	}
	begin_give_up(b);
	return NULL;
}

struct lb_udp_entry *lb_udp_flow_for(struct lb_udp *u, struct lb_udp_client *c)
{
	struct lb_tried tried = {0};
	struct begin b = {
		.udp = u,
		.client = c,
		.rule = c->rule,
		.tried = c->history ? &c->history->tried : &tried,
		.reason = c->history ? LB_REASON_CONNECT_FAILED : LB_REASON_NO_BACKEND,
	};
	struct lb_udp_entry *e = begin_flow(&b, &c->history);

	c->onward = b.onward;
	lb_tried_clear(&tried);
	lb_udp_history_free(&c->history);
	return e;
}

struct lb_udp_entry *lb_udp_move(struct lb_udp_entry *e)
{
	const struct lb_udp_flow *from = lb_udp_flow_of(e);
	const struct lb_udp_client c = {
		.rule = e->rule,
		.addr = lb_udp_client_of(from),
		.key = from->side[LB_LEG_CLIENT].key,
	};
	struct begin b = {
		.udp = e->udp,
		.client = &c,
		.tried = &e->history->tried,
		.slots = {.rule = e->rule, .sticky = e->sticky},
	};
	struct lb_udp_flow *to;

	lb_udp_evict_spare(e);
	if (!begin_fill(&b)) {
		if (b.entry)
			lb_udp_entry_give_back(b.entry);
		lb_slots_release_backend(&b.slots);
		return NULL;
	}
	lb_udp_rest(e);
	to = lb_udp_flow_of(b.entry);
	to->begin_ns = from->begin_ns;
	to->side[LB_LEG_CLIENT].seen = from->side[LB_LEG_CLIENT].seen;
	to->side[LB_LEG_CLIENT].bytes = from->counted_bytes[LB_LEG_CLIENT];
	to->side[LB_LEG_CLIENT].datagrams = from->counted_datagrams[LB_LEG_CLIENT];
	to->counted_bytes[LB_LEG_CLIENT] = from->counted_bytes[LB_LEG_CLIENT];
	to->counted_datagrams[LB_LEG_CLIENT] = from->counted_datagrams[LB_LEG_CLIENT];
	lb_slots_release_backend(&e->slots);
	e->backend = b.backend;
	b.slots = lb_slots_move(&e->slots);
	e->rule = NULL;
	e->moved = true;
	b.entry->unawaited = e->unawaited;
	return begin_open(&b, &e->history);
}
