/* SPDX-License-Identifier: MIT */
/* See store.h. This file must never know a kind of flow. */
#include "flow/store.h"

#include "rule/limits/acl.h"
#include "rule/limits/ban_list.h"
#include "rule/refusal.h"

void lb_flow_stores_add(struct lb_flow_stores *stores, struct lb_flow_store *store, uint32_t worker)
{
	store->worker = worker;
	stores->all[stores->count] = store;
	__atomic_store_n(&stores->count, stores->count + 1, __ATOMIC_RELEASE);
}

static bool store_is_within(const struct lb_prefix *clients, const struct lb_addr *client)
{
	const struct lb_prefix one = lb_ban_prefix_of(client);

	return lb_prefix_contains(clients, &one);
}

bool lb_flows_include(const struct lb_flows *which, const struct lb_rule *rule,
		      const struct lb_backend *backend, const struct lb_addr *client)
{
	return (!which->rule || lb_rule_is(rule, which->rule)) &&
	       (!which->backend || (backend && backend->id == which->backend)) &&
	       (!which->denied_by || (client && !lb_acl_allows(which->denied_by, client))) &&
	       (!which->clients || (client && store_is_within(which->clients, client))) &&
	       (!which->banned_by || (client && lb_is_banned(which->banned_by, rule, client)));
}

void lb_flow_found(struct lb_flow_cursor *at, struct lb_flow_ref *f)
{
	const struct lb_flow_visitor *v = &at->visitor;

	f->store = at->store;
	f->at = at;
	at->count++;
	if (v->cut)
		f->store->ops->cut(f, v->reason);
	else if (v->changes)
		f->store->ops->follow(f, v->changes);
	else if (v->visit)
		v->visit(v->arg, f);
}

bool lb_flow_slice(struct lb_flow_cursor *at)
{
	at->spent = 0;
	if (!at->begun)
		at->index = 0;
	at->begun = at->store->ops->slice(at);
	return at->begun;
}

void lb_flow_store_cut(struct lb_flow_store *store, struct lb_flows which, enum lb_reason reason)
{
	struct lb_flow_cursor at = {.store = store, .visitor = LB_FLOW_CUTTER(which, reason)};

	while (lb_flow_slice(&at))
		continue;
}

void lb_flow_snapshot(const struct lb_flow_ref *f, struct lb_flow_snapshot *ret)
{
	f->store->ops->snapshot(f, ret);
	if (!ret->id)
		ret->id = lb_flow_id(&ret->client, ret->accept_ns);
	ret->worker = f->store->worker;
	ret->rule = f->rule ? f->rule->config->name : "-";
	ret->of = f->rule && f->rule->of ? f->rule->of->config->name : NULL;
	ret->backend = f->backend ? f->backend->config->addr : NULL;
	ret->backend_name = f->backend ? lb_backend_name(f->backend) : NULL;
}

void lb_flow_ask(const struct lb_flow_ref *f, struct lb_flow_snapshot *ret)
{
	if (f->store->ops->ask)
		f->store->ops->ask(f, ret);
}
