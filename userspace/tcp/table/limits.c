/* SPDX-License-Identifier: MIT */
/* See limits.h. This file must never count a graft twice in any limit. */
#include "tcp/table/limits.h"

#include "balance/select.h"
#include "base/cleanup.h"
#include "limits/client_connection_limit.h"
#include "limits/rule_limit.h"
#include "rule/sticky.h"
#include "tcp/table/away.h"
#include "tcp/table/handle.h"
#include "tcp/table/record.h"

static struct lb_client_connection_limit *limits_client_limit(const struct lb_graft_owner *owner)
{
	return owner->rule ? __atomic_load_n(&lb_rule_whole(owner->rule)->client_connection_limit,
					     __ATOMIC_ACQUIRE)
			   : NULL;
}

static void limits_client_of(const struct lb_flow_table *ft, uint32_t entry, struct lb_addr *ret)
{
	lb_graft_client(lb_graft_table_entry(ft->grafts->table, entry), ret);
}

/* The flag is set only after a flow of the program is counted here, and has been claimed. */
static bool limits_began_as_nat(const struct lb_flow_table *ft, uint32_t entry)
{
	const struct lb_graft *g = lb_graft_table_entry(ft->grafts->table, entry);

	return g->owner == LB_GRAFT_BY_PROGRAM || lb_graft_carrier(g) == LB_CARRIER_NAT;
}

void lb_flow_table_leave_limits(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	struct lb_addr client;

	if (owner->vacated)
		return;
	owner->vacated = true;
	/* A graft that has a backend also has a rule. */
	if (owner->backend)
		lb_select_release(owner->rule->select, lb_pool_hold(owner->backend));
	if (owner->rule)
		lb_rule_limit_release(owner->rule->limit);
	if (!owner->counts_client)
		return;
	owner->counts_client = false;
	limits_client_of(ft, entry, &client);
	lb_client_connection_limit_release(limits_client_limit(owner), &client);
}

void lb_flow_table_count_client(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	struct lb_client_connection_limit *limit = limits_client_limit(owner);
	struct lb_addr client;

	limits_client_of(ft, entry, &client);
	if (!owner->vacated && !owner->counts_client)
		owner->counts_client = limit && lb_client_connection_limit_adopt(limit, &client);
}

void lb_flow_table_inherit_client(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	struct lb_client_connection_limit *limit = limits_client_limit(owner);
	struct lb_addr client;

	limits_client_of(ft, entry, &client);
	owner->client_waits = false;
	owner->counts_client = limit && lb_client_connection_limit_inherit(limit, &client, entry);
}

void lb_flow_table_enter_limits(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	struct lb_backend *hold = owner->backend;

	owner->vacated = false;
	if (hold)
		lb_select_adopt(owner->rule->select, hold);
	lb_pool_put(&hold);
	if (owner->rule)
		lb_rule_limit_adopt(owner->rule->limit);
	if (!owner->client_waits)
		lb_flow_table_count_client(ft, entry);
}

/* <adopted>: this daemon has not seen the flow begin, so a sticky client may be new to it. */
static void limits_enter(struct lb_flow_table *ft, uint32_t entry, const struct lb_rule *rule,
			 struct lb_backend *backend, bool adopted)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	struct lb_addr client;

	limits_client_of(ft, entry, &client);
	owner->sticky = lb_rule_hold_client(rule, &client, adopted ? backend : NULL);
	owner->rule = rule;
	owner->backend = backend ? lb_pool_hold(backend) : NULL;
	owner->counted = true;
	owner->asked = 0;
	lb_account_route(ft->opts.account, rule, 1);
	lb_flow_table_enter_limits(ft, entry);
	__atomic_fetch_add(&ft->grafts->kept, 1, __ATOMIC_RELAXED);
	if (limits_began_as_nat(ft, entry))
		__atomic_fetch_add(&ft->grafts->kept_of_nat, 1, __ATOMIC_RELAXED);
}

void lb_flow_table_enter(struct lb_flow_table *ft, uint32_t entry, const struct lb_rule *rule,
			 struct lb_backend *backend)
{
	limits_enter(ft, entry, rule, backend, false);
}

void lb_flow_table_enter_unknown(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft *g = lb_graft_table_entry(ft->grafts->table, entry);
	const struct lb_rule *rule = lb_flow_table_find_rule(ft, g->rule_hash);
	struct lb_backend *backend = NULL;
	char name[LB_ADDR_STR_MAX];
	struct lb_addr peer;

	if (g->owner == LB_GRAFT_BY_PROGRAM)
		__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, LB_GRAFT_BEGAN_AS_NAT,
				  __ATOMIC_RELAXED);
	lb_graft_peer(g, LB_LEG_BACKEND, &peer);
	if (rule)
		backend =
			lb_pool_adopt(rule->pool, rule->config, lb_addr_format(&peer, name), &peer);
	limits_enter(ft, entry, rule, backend, true);
	lb_pool_put(&backend);
}

void lb_flow_table_leave_away(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	struct lb_addr client;

	if (!owner->vacated) {
		limits_client_of(ft, entry, &client);
		lb_flows_away_add(ft->grafts->away, entry, owner->rule, LB_TAKE_PTR(owner->backend),
				  owner->counts_client ? &client : NULL);
		owner->vacated = true;
		owner->counts_client = false;
	}
	lb_flow_table_leave(ft, entry);
}

void lb_flow_table_leave(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	const struct lb_rule *rule = owner->rule;

	lb_flow_table_leave_limits(ft, entry);
	lb_pool_put(&owner->backend);
	lb_rule_release_client(&owner->sticky);
	lb_account_route(ft->opts.account, rule, -1);
	owner->rule = NULL;
	owner->counted = owner->client_waits = false;
	if (limits_began_as_nat(ft, entry))
		__atomic_fetch_sub(&ft->grafts->kept_of_nat, 1, __ATOMIC_RELAXED);
	__atomic_fetch_sub(&ft->grafts->kept, 1, __ATOMIC_RELAXED);
}
