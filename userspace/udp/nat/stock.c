/* SPDX-License-Identifier: MIT */
/* See stock.h. */
#include "udp/nat/stock.h"

#include <sched.h>
#include <string.h>
#include <sys/param.h>

#include <lb/flow.h>
#include <lb/udp_offload.h>

#include "backend/balance/select.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "rule/limits/acl.h"

#define NS_PER_MS 1000000ull
/* Unless the daemon prolongs them, entries expire after this time. So they end with it. */
#define LIFE_NS   (500 * NS_PER_MS)
#define SCARCE_NS (1000 * NS_PER_MS)

void lb_udp_note_scarcity(struct lb_udp *u)
{
	u->scarce_until_ns = lb_loop_now_ns(u->loop) + SCARCE_NS;
}

static struct lb_udp_pick *stock_pick_at(struct lb_udp_stock_handle *s, uint32_t at)
{
	return &s->picks[at % LB_UDP_STOCK_TURNS];
}

static struct lb_udp_turn *stock_turn_of(const struct lb_udp_pick *p)
{
	return &p->stock->mapped->turns[p - p->stock->picks];
}

static uint32_t stock_head(const struct lb_udp_stock_handle *s)
{
	return __atomic_load_n(&s->mapped->head, __ATOMIC_ACQUIRE);
}

/* --- entries that leave the stock ------------------------------------------------------------- */

static struct lb_udp_entry *stock_detach(struct lb_udp_pick *p)
{
	__atomic_store_n(&stock_turn_of(p)->entry, 0, __ATOMIC_RELAXED);
	p->entry->pick = NULL;
	return LB_TAKE_PTR(p->entry);
}

void lb_udp_enter_begun(struct lb_udp_entry *e)
{
	struct lb_udp_pick *p = e->pick;
	struct lb_account *account = e->udp->opts.account;
	const struct lb_addr own = lb_udp_key_own(&lb_udp_flow_of(e)->side[LB_LEG_CLIENT].key);

	stock_detach(p);
	e->rule = p->stock->rule;
	e->carrier = LB_CARRIER_NAT;
	lb_slots_adopt(&e->slots, p->backend);
	lb_backend_count_connection(e->backend);
	lb_account_client(account, e->rule, &own);
	lb_account_open(account, e->rule, 1);
	lb_udp_watch(e);
}

/* Enters the flow of <p>, or withdraws its entry. False: the program is just beginning the flow. */
static bool stock_settle(struct lb_udp_pick *p)
{
	struct lb_udp_flow *f;
	uint64_t state;

	if (!p->entry)
		return true;
	f = lb_udp_flow_of(p->entry);
	state = lb_udp_state(f);
	if (lb_udp_takes(state, LB_LEG_BACKEND))
		lb_udp_enter_begun(p->entry);
	else if (lb_udp_stage_of(state) != LB_UDP_CLAIMED &&
		 __sync_bool_compare_and_swap(&f->state, state,
					      lb_udp_in_stage(state, LB_UDP_FREE)))
		lb_udp_entry_give_back(stock_detach(p));
	return !p->entry;
}

/* A program cannot sleep or loop for long, so the wait is short. */
static void stock_settle_now(struct lb_udp_pick *p)
{
	while (!stock_settle(p))
		sched_yield();
}

void lb_udp_stock_collect(struct lb_udp_stock_handle *s)
{
	for (uint32_t head = stock_head(s); s->collected != head; s->collected++) {
		struct lb_udp_pick *p = stock_pick_at(s, s->collected);

		stock_settle_now(p);
		lb_pool_put(&p->backend);
	}
}

bool lb_udp_stock_withdraw(struct lb_udp_stock_handle *s)
{
	bool any = false;

	for (uint32_t at = s->collected; at != s->mapped->tail; at++) {
		any |= stock_pick_at(s, at)->entry != NULL;
		stock_settle_now(stock_pick_at(s, at));
	}
	if (any)
		lb_udp_ports_look_again(s->udp->ports);
	return any;
}

static void stock_drop_turns(struct lb_udp_stock_handle *s)
{
	__atomic_store_n(&s->mapped->head, s->mapped->tail, __ATOMIC_SEQ_CST);
	lb_udp_stock_collect(s);
	lb_udp_ports_look_again(s->udp->ports);
}

/* The selection sets <closed> again with any change from here on. */
static void stock_follow_changes(struct lb_udp_stock_handle *s)
{
	if (!__atomic_load_n(&s->mapped->closed, __ATOMIC_SEQ_CST))
		return;
	stock_drop_turns(s);
	__atomic_store_n(&s->mapped->closed, 0, __ATOMIC_SEQ_CST);
}

uint64_t lb_udp_stock_take_turn(struct lb_udp_stock_handle *s)
{
	uint32_t head;

	stock_follow_changes(s);
	/* The program takes turns too, but only so many as wait. */
	while ((head = stock_head(s)) != s->mapped->tail) {
		if (__sync_bool_compare_and_swap(&s->mapped->head, head, head + 1)) {
			stock_settle_now(stock_pick_at(s, head));
			return stock_pick_at(s, head)->backend->id;
		}
	}
	return 0;
}

/* --- preparing -------------------------------------------------------------------------------- */

/* Until when an entry with <lease> may be claimed. */
static uint64_t stock_until_ns(const struct lb_udp *u, const struct lb_udp_lease *lease)
{
	uint64_t until_ns = lb_loop_now_ns(u->loop) + LIFE_NS, lease_ms = u->opts.lease_ms;

	if (__atomic_load_n(&lease->epoch, __ATOMIC_RELAXED) != u->opts.table.meta->epoch ||
	    lease->granted_ns < u->routed_ns)
		return 0;
	return lease_ms ? MIN(until_ns, lease->granted_ns + lease_ms * NS_PER_MS) : until_ns;
}

static bool stock_holds(const struct lb_udp *u, const struct lb_udp_lease *lease)
{
	return stock_until_ns(u, lease) > lb_loop_now_ns(u->loop);
}

static const struct lb_udp_lease *stock_find_lease(const struct lb_udp *u, struct lb_backend *b)
{
	struct lb_source *sources[LB_SOURCES_MAX];
	uint32_t count = lb_sources_list(__atomic_load_n(&b->sources, __ATOMIC_ACQUIRE), sources);

	for (uint32_t i = 0; i < count; i++)
		if (stock_holds(u, &sources[i]->lease))
			return &sources[i]->lease;
	return NULL;
}

/* Gives <e> all but its client. False: there is no port for it. */
static bool stock_fill_entry(const struct lb_udp_pick *p, struct lb_udp_entry *e)
{
	const struct lb_rule_config *config = p->stock->rule->config;
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_key *key = &f->side[LB_LEG_BACKEND].key;

	*key = lb_udp_key_of(&p->backend->addr, &p->lease->own);
	e->port = lb_udp_ports_draw(e->udp->ports, key, lb_udp_number(e));
	f->answers = config->udp.answers == LB_ANSWERS_ANY ? 0 : config->udp.answers;
	f->rule = lb_hash_name(config->name);
	f->was_prepared = 1;
	f->side[LB_LEG_CLIENT].gate = f->side[LB_LEG_BACKEND].gate = p->lease->epoch;
	f->side[LB_LEG_CLIENT].seen = 1;
	f->side[LB_LEG_BACKEND].proof = LB_UDP_UNTRANSLATED;
	return e->port;
}

static void stock_prolong(const struct lb_udp_pick *p)
{
	__atomic_store_n(&stock_turn_of(p)->until_ns, stock_until_ns(p->stock->udp, p->lease),
			 __ATOMIC_RELAXED);
}

static void stock_prepare(struct lb_udp_pick *p)
{
	struct lb_udp *u = p->stock->udp;
	struct lb_udp_entry *e;

	/* The daemon begins the flow that probes a backend. */
	if (lb_loop_now_ns(u->loop) < u->scarce_until_ns || lb_backend_is_unproven(p->backend))
		return;
	p->lease = stock_find_lease(u, p->backend);
	if (!p->lease)
		return;
	e = lb_udp_entry_take(u);
	if (!e || !stock_fill_entry(p, e)) {
		if (e)
			lb_udp_entry_give_back(e);
		lb_udp_note_scarcity(u);
		return;
	}
	e->pick = p;
	p->entry = e;
	stock_prolong(p);
	lb_udp_set_stage(lb_udp_flow_of(e), LB_UDP_PREPARED);
	__atomic_store_n(&stock_turn_of(p)->entry,
			 lb_udp_state(lb_udp_flow_of(e)) | lb_udp_number(e), __ATOMIC_RELEASE);
}

/* Whether the entry of <p> still has the lease that it was prepared with. */
static bool stock_keeps_lease(const struct lb_udp_pick *p)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(p->entry);
	const struct lb_udp_key key = lb_udp_key_of(&p->backend->addr, &p->lease->own);

	return stock_holds(p->stock->udp, p->lease) &&
	       f->side[LB_LEG_CLIENT].gate == p->lease->epoch &&
	       !memcmp(key.own, f->side[LB_LEG_BACKEND].key.own, sizeof(key.own));
}

/* Looks at a turn that has waited. */
static void stock_renew(struct lb_udp_pick *p)
{
	if (p->entry && stock_keeps_lease(p)) {
		stock_prolong(p);
		return;
	}
	stock_settle_now(p);
	stock_prepare(p);
}

static bool stock_add_turn(struct lb_udp_stock_handle *s)
{
	const struct lb_select_ask ask = {.backups = LB_SELECT_BACKUPS_WHEN_FULL, .is_ahead = true};
	struct lb_udp_pick *p = stock_pick_at(s, s->mapped->tail);
	struct lb_backend *b = NULL;

	if (!lb_select_is_held(s->rule->select))
		b = lb_select_take(s->rule->select, &ask, NULL);
	if (!b)
		return false;
	*p = (struct lb_udp_pick){.stock = s, .backend = lb_pool_hold(b)};
	lb_select_release(s->rule->select, b);
	stock_prepare(p);
	__atomic_store_n(&s->mapped->tail, s->mapped->tail + 1, __ATOMIC_RELEASE);
	return true;
}

bool lb_udp_stock_fill(struct lb_udp_stock_handle *s, uint32_t depth, bool all)
{
	bool any = !all;

	stock_follow_changes(s);
	lb_udp_stock_collect(s);
	for (uint32_t at = s->collected; all && at != s->mapped->tail; at++) {
		stock_renew(stock_pick_at(s, at));
		any |= stock_pick_at(s, at)->entry != NULL;
	}
	while (s->mapped->tail - s->collected < depth && stock_add_turn(s))
		any |= stock_pick_at(s, s->mapped->tail - 1)->entry != NULL;
	return any;
}

/* --- beginning and end ------------------------------------------------------------------------ */

bool lb_udp_stock_init(struct lb_udp_stock_handle *s, struct lb_udp *u, const struct lb_rule *rule,
		       struct lb_udp_stock *mapped)
{
	const struct lb_acl *acl = __atomic_load_n(&rule->acl, __ATOMIC_ACQUIRE);

	mapped->v4_nodes = mapped->v6_nodes = 0;
	if (acl) {
		const struct lb_acl_v4_node *v4 = lb_acl_v4_nodes(acl, &mapped->v4_nodes);
		const struct lb_acl_v6_node *v6 = lb_acl_v6_nodes(acl, &mapped->v6_nodes);

		if (MAX(mapped->v4_nodes, mapped->v6_nodes) > LB_UDP_STOCK_NODES)
			return false;
		memcpy(mapped->v4, v4, mapped->v4_nodes * sizeof(*v4));
		memcpy(mapped->v6, v6, mapped->v6_nodes * sizeof(*v6));
	}
	s->udp = u;
	s->rule = rule;
	s->mapped = mapped;
	s->collected = mapped->tail;
	lb_select_share_changes(rule->select, &mapped->closed);
	return true;
}

void lb_udp_stock_fini(struct lb_udp_stock_handle *s)
{
	lb_select_share_changes(s->rule->select, NULL);
	stock_drop_turns(s);
}
