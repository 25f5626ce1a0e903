/* SPDX-License-Identifier: MIT */
/*
 * Visits many flows. A walk goes by the numbers of the entries, so it may pause anywhere, and flows
 * may begin and end meanwhile. This file must never do more than one slice in an event-loop
 * iteration while the worker serves.
 */
#include <lb/flow.h>

#include "base/cleanup.h"
#include "limits/acl.h"
#include "limits/client_connection_limit.h"
#include "udp/internal.h"
#include "udp/nat/prepare.h"

/* A slice looks at this many entries at most. */
#define SLICE 4096u

bool lb_udp_walk(struct lb_udp *u, uint32_t *at, lb_udp_visit_fn visit, void *arg)
{
	uint32_t used = u->paused ? 0 : u->opts.table.meta->used;

	lb_udp_collect(u);
	for (unsigned int spent = 0; *at < used && spent < SLICE; spent++) {
		struct lb_udp_entry *e = &u->entries[(*at)++];

		if (e->is_open)
			spent += visit(arg, e);
	}
	return *at < used;
}

static unsigned int walk_end(struct lb_udp_entry *e, enum lb_reason reason)
{
	lb_udp_end(e, reason, 0);
	return LB_UDP_PRICE_OF_ENDING;
}

/* --- flows that a caller selects -------------------------------------------------------------- */

static bool walk_is_among(const struct lb_udp_entry *e, struct lb_flows which)
{
	struct lb_addr client;

	if ((which.rule && !lb_rule_is(e->rule, which.rule)) ||
	    (which.backend && e->backend->id != which.backend))
		return false;
	client = lb_udp_client_of(lb_udp_flow_of(e));
	return !which.denied_by || !lb_acl_allows(which.denied_by, &client);
}

static unsigned int walk_select(void *arg, struct lb_udp_entry *e)
{
	struct lb_udp_selection *s = arg;

	if (!walk_is_among(e, s->which))
		return 0;
	s->count++;
	return s->cut ? walk_end(e, s->reason) : 0;
}

/* Passes no flows of other backends but those that share the list. So many may fail at once. */
static bool walk_cut_backend(struct lb_udp *u, struct lb_udp_selection *s)
{
	struct lb_list *list = lb_udp_flows_at(u, s->which.backend), *node;

	lb_udp_collect(u);
	node = list->next;
	for (unsigned int spent = 0; node != list && spent < SLICE;) {
		struct lb_udp_entry *e = lb_container_of(node, struct lb_udp_entry, sibling);

		node = node->next;
		spent += walk_select(s, e);
	}
	return node != list;
}

bool lb_udp_select_slice(struct lb_udp *u, struct lb_udp_selection *s)
{
	if (s->which.denied_by && !s->at)
		lb_udp_close_stocks(u);
	if (s->which.backend && s->cut && !u->paused)
		return walk_cut_backend(u, s);
	return lb_udp_walk(u, &s->at, walk_select, s);
}

size_t lb_udp_select(struct lb_udp *u, struct lb_flows which, enum lb_reason reason, bool cut)
{
	struct lb_udp_selection s = {.which = which, .reason = reason, .cut = cut};

	while (lb_udp_select_slice(u, &s))
		continue;
	return s.count;
}

/* --- after a reload --------------------------------------------------------------------------- */

bool lb_udp_is_reached(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_udp_key *key = &f->side[LB_LEG_CLIENT].key;
	struct lb_addr own = lb_udp_key_own(key);
	const struct lb_udp_listener *l;

	if (own.sa.sa_family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&own.in6.sin6_addr))
		own.in6.sin6_scope_id = f->scope;
	l = lb_udp_listener_at(e->udp, &own);
	return l && l->rule == e->rule &&
	       e->rule->config->udp.per_datagram == (key->variant != f->scope);
}

static unsigned int walk_recheck(void *arg, struct lb_udp_entry *e)
{
	struct lb_client_connection_limit *limit = e->rule->client_connection_limit;
	enum lb_reason reason = LB_REASON_DRAINED;

	if (!lb_udp_is_reached(e) || e->port->yielded || lb_udp_lost_backend(e, &reason))
		return walk_end(e, reason);
	if (limit && !e->has_client_slot) {
		const struct lb_addr client = lb_udp_client_of(lb_udp_flow_of(e));

		e->has_client_slot = lb_client_connection_limit_adopt(limit, &client);
	}
	return 1;
}

bool lb_udp_recheck_slice(struct lb_udp *u, uint32_t *at)
{
	if (!*at)
		lb_udp_close_stocks(u);
	return lb_udp_walk(u, at, walk_recheck, NULL);
}

/* --- after a change of backends --------------------------------------------------------------- */

static unsigned int walk_check_backend(void *arg, struct lb_udp_entry *e)
{
	enum lb_reason reason;

	return lb_udp_lost_backend(e, &reason) ? walk_end(e, reason) : 0;
}

static void walk_on_sweep(struct lb_task *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, sweep.task);
	struct lb_udp_sweep *s = &u->sweep;

	if (!lb_udp_walk(u, &s->at, walk_check_backend, NULL)) {
		s->at = 0;
		if (!s->again)
			return;
		s->again = false;
	}
	lb_loop_again(u->loop, t, walk_on_sweep);
}

void lb_udp_sweep(struct lb_udp *u)
{
	lb_udp_refill(u);
	u->sweep.again = u->sweep.at;
	lb_loop_again(u->loop, &u->sweep.task, walk_on_sweep);
}

static void walk_on_message(void *arg)
{
	struct lb_udp *u = arg;

	(void)__atomic_exchange_n(&u->sweep.posted, false, __ATOMIC_ACQ_REL);
	lb_udp_sweep(u);
}

/* Any thread. Without memory for the message, each flow notices the change at its next visit. */
static void walk_on_table(struct lb_select_observer *o, const struct lb_select_view *view)
{
	struct lb_udp *u = lb_container_of(o, struct lb_udp, sweep.observer);

	if (!__atomic_exchange_n(&u->sweep.posted, true, __ATOMIC_ACQ_REL) &&
	    lb_loop_post(u->loop, walk_on_message, u))
		__atomic_store_n(&u->sweep.posted, false, __ATOMIC_RELAXED);
}

void lb_udp_walks_init(struct lb_udp *u)
{
	u->sweep.observer.changed = walk_on_table;
	for (size_t i = 0; i < LB_UDP_BACKEND_LISTS; i++)
		lb_list_init(&u->by_backend[i]);
}

void lb_udp_observe(struct lb_udp *u, const struct lb_rule *rule)
{
	lb_select_observe(rule->select, u ? &u->sweep.observer : NULL);
}
