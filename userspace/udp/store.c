/* SPDX-License-Identifier: MIT */
/*
 * The UDP entries as a store of flows (flow/store.h), and the visits that follow a change of rules
 * or backends.
 */
#include <lb/flow.h>

#include "base/cleanup.h"
#include "udp/client_port.h"
#include "udp/copy/copy.h"
#include "udp/offload/offload.h"
#include "udp/report.h"
#include "udp/shard.h"
#include "udp/target.h"

/* Most flows end without a system call. */
#define PRICE_OF_ENDING (LB_FLOW_SLICE / 256)

_Static_assert(LB_UDP_SHARDS_MAX <= LB_ROTATION_SEATS_MAX, "LB_FLOW_STORES_MAX has room for all");

static void udp_visit(struct lb_flow_cursor *at, struct lb_udp_entry *e)
{
	const struct lb_addr client = lb_udp_client_of(lb_udp_flow_of(e));

	if (lb_flows_include(&at->visitor.which, e->rule, e->backend, &client))
		lb_flow_found(at, &(struct lb_flow_ref){
					  .rule = e->rule, .backend = e->backend, .item = e});
}

/* Passes no flows of other backends but those that share the list. So many may fail at once. */
static bool udp_cut_backend(struct lb_udp *u, struct lb_flow_cursor *at)
{
	struct lb_list *list = lb_udp_flows_at(u, at->visitor.which.backend), *node = list->next;

	while (node != list && at->spent < LB_FLOW_SLICE) {
		struct lb_udp_entry *e = lb_container_of(node, struct lb_udp_entry, sibling);

		node = node->next;
		udp_visit(at, e);
	}
	return node != list;
}

static bool udp_slice(struct lb_flow_cursor *at)
{
	struct lb_udp *u = lb_container_of(at->store, struct lb_udp, store);
	const struct lb_flow_visitor *v = &at->visitor;
	uint32_t used;

	if (u->paused)
		return false;
	if (v->cut && v->which.backend)
		return udp_cut_backend(u, at);
	used = __atomic_load_n(&u->opts.table.meta->used, __ATOMIC_RELAXED);
	for (; at->index < used && at->spent < LB_FLOW_SLICE; at->index++) {
		struct lb_udp_entry *e = &u->entries[at->index];
		bool is_open = lb_udp_keeper(u, at->index) == u && e->is_open;

		at->spent += is_open ? LB_FLOW_PRICE_OF_LOOK : LB_FLOW_PRICE_OF_EMPTY;
		if (is_open)
			udp_visit(at, e);
	}
	return at->index < used;
}

static void udp_snapshot(const struct lb_flow_ref *ref, struct lb_flow_snapshot *ret)
{
	struct lb_udp_entry *e = ref->item;
	const struct lb_udp_flow *f = lb_udp_flow_of(e);

	lb_udp_account(e);
	*ret = (struct lb_flow_snapshot){
		.id = lb_udp_id(e),
		.client = lb_udp_client_of(f),
		.listener = lb_udp_own_of(f),
		.server = lb_udp_target(e),
		.state = LB_FLOW_CARRIED,
		.carrier = e->carrier,
		.why = e->why,
		.accept_ns = lb_udp_begin_ns(f),
		.last_ns = lb_udp_last_ns(f),
		.bytes = {f->counted_bytes[0], f->counted_bytes[1]},
		.udp = true,
		.datagrams = {f->counted_datagrams[0], f->counted_datagrams[1]},
	};
}

static void udp_details(const struct lb_flow_ref *ref, struct lb_flow_details *ret)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(ref->item);

	ret->peer[LB_LEG_CLIENT] = lb_udp_client_of(f);
	ret->peer[LB_LEG_BACKEND] = lb_udp_target(ref->item);
	for (unsigned int d = 0; d < 2; d++)
		ret->own[d] = lb_udp_key_own(&f->side[d].key);
}

static void udp_count_bytes(const struct lb_flow_ref *f)
{
	lb_udp_account(f->item);
}

static bool udp_count_rest(struct lb_flow_store *store, uint32_t *slices)
{
	lb_udp_count_overflows(lb_container_of(store, struct lb_udp, store));
	return false;
}

static void udp_cut(const struct lb_flow_ref *f, enum lb_reason reason)
{
	/* A node that is cut off finds all backends down, but another node serves the flow. */
	if (reason == LB_REASON_BACKEND_DOWN && lb_udp_park(f->item, LB_UDP_LOOK_NOW))
		return;
	f->at->spent += PRICE_OF_ENDING;
	lb_udp_end(f->item, reason, 0);
}

/* --- after a reload --------------------------------------------------------------------------- */

bool lb_udp_is_reached(const struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_udp_key *key = &f->side[LB_LEG_CLIENT].key;
	const struct lb_addr own = lb_udp_own_of(f);
	const struct lb_udp_listener *l = lb_udp_listener_at(e->udp, &own);

	return l && l->rule == e->rule &&
	       e->rule->config->udp.per_datagram == (key->variant != f->scope);
}

/* Ends a flow that has lost its listener, rule, backend or port. */
static void udp_follow(const struct lb_flow_ref *f, unsigned int changes)
{
	struct lb_udp_entry *e = f->item;
	const struct lb_addr client = lb_udp_client_of(lb_udp_flow_of(e));
	enum lb_reason reason = LB_REASON_DRAINED;

	lb_udp_adopt_follow(e);
	lb_udp_offload_follow_rule(e);
	if ((!e->socket && !lb_udp_is_reached(e)) || lb_udp_lost_backend(e, &reason) ||
	    !lb_udp_client_port_follow(e))
		udp_cut(f, reason);
	else
		lb_slots_adopt_client(&e->slots, &client);
}

/* --- after a change of backends --------------------------------------------------------------- */

static void udp_check_backend(void *arg, const struct lb_flow_ref *f)
{
	enum lb_reason reason;

	if (lb_udp_lost_backend(f->item, &reason))
		udp_cut(f, reason);
}

static void udp_on_sweep(struct lb_task *t)
{
	struct lb_udp *u = lb_container_of(t, struct lb_udp, sweep.task);
	struct lb_udp_sweep *s = &u->sweep;

	if (!lb_flow_slice(&s->at)) {
		if (!s->again)
			return;
		s->again = false;
	}
	lb_loop_again(u->loop, t, udp_on_sweep);
}

void lb_udp_sweep(struct lb_udp *u)
{
	u->sweep.again = u->sweep.at.begun;
	lb_loop_again(u->loop, &u->sweep.task, udp_on_sweep);
}

static void udp_on_message(void *arg)
{
	struct lb_udp *u = arg;

	(void)__atomic_exchange_n(&u->sweep.posted, false, __ATOMIC_ACQ_REL);
	lb_udp_sweep(u);
}

/* Any thread. Without memory for the message, each flow notices the change at its next visit. */
static void udp_on_table(struct lb_select_observer *o, const struct lb_select_view *view)
{
	const struct lb_udp_common *c = lb_container_of(o, struct lb_udp_common, observer);

	lb_udp_for_each_shard (u, c->shards[0])
		if (!__atomic_exchange_n(&u->sweep.posted, true, __ATOMIC_ACQ_REL) &&
		    lb_loop_post(u->loop, udp_on_message, u))
			__atomic_store_n(&u->sweep.posted, false, __ATOMIC_RELAXED);
}

#define UDP_OPS                                                                         \
	.slice = udp_slice, .snapshot = udp_snapshot, .details = udp_details,           \
	.count_bytes = udp_count_bytes, .cut = udp_cut, .follow = udp_follow,           \
	.follows = LB_FLOW_NEW_RULES, .can_copy = lb_udp_can_copy, .copy = lb_udp_copy, \
	.inherit = lb_udp_inherit, .forget = lb_udp_forget, .copy_kind = LB_COPY_UDP

static const struct lb_flow_store_ops udp_ops = {UDP_OPS};
static const struct lb_flow_store_ops udp_home_ops = {UDP_OPS, .count_rest = udp_count_rest,
						      .is_last = true};

struct lb_flow_store *lb_udp_flows(struct lb_udp *u, uint32_t index)
{
	return index <= u->index ? &u->common->shards[index]->store : NULL;
}

void lb_udp_flows_init(struct lb_udp *u)
{
	u->store = (struct lb_flow_store){.ops = u == u->home ? &udp_home_ops : &udp_ops,
					  .account = u->opts.account};
	u->sweep.at =
		(struct lb_flow_cursor){.store = &u->store, .visitor.visit = udp_check_backend};
	u->common->observer.changed = udp_on_table;
	for (size_t i = 0; i < LB_UDP_BACKEND_LISTS; i++)
		lb_list_init(&u->by_backend[i]);
}

void lb_udp_observe(struct lb_udp *u, const struct lb_rule *rule)
{
	lb_select_observe(rule->select, u ? &u->common->observer : NULL);
}
