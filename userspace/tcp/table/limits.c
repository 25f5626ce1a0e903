/* SPDX-License-Identifier: MIT */
/* See limits.h. This file must never count a graft twice in any limit. */
#include "tcp/table/limits.h"

#include "tcp/table/away.h"
#include "tcp/table/handle.h"
#include "tcp/table/record.h"

static struct lb_addr limits_client_of(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_addr client;

	lb_graft_client(table_entry_of(ft, entry), &client);
	return client;
}

/* The flag is set only after a flow of the program is counted here, and has been claimed. */
static bool limits_began_as_nat(const struct lb_flow_table *ft, uint32_t entry)
{
	const struct lb_graft *g = lb_graft_table_entry(ft->grafts->table, entry);

	return g->owner == LB_GRAFT_BY_PROGRAM || lb_graft_carrier(g) == LB_CARRIER_NAT;
}

void lb_flow_table_release_limits(struct lb_flow_table *ft, uint32_t entry)
{
	const struct lb_addr client = limits_client_of(ft, entry);

	lb_slots_vacate(&table_owner_of(ft, entry)->slots, &client);
}

void lb_flow_table_count_client(struct lb_flow_table *ft, uint32_t entry)
{
	const struct lb_addr client = limits_client_of(ft, entry);

	lb_slots_adopt_client(&table_owner_of(ft, entry)->slots, &client);
}

void lb_flow_table_inherit_client(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = table_owner_of(ft, entry);
	const struct lb_addr client = limits_client_of(ft, entry);

	owner->client_waits = false;
	lb_slots_inherit_client(&owner->slots, &client, entry);
}

void lb_flow_table_enter_limits(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = table_owner_of(ft, entry);

	lb_slots_adopt(&owner->slots, owner->backend);
	lb_flow_table_count_client(ft, entry);
}

/* The next daemon and other nodes look for the flow's rule by its present name. */
static void limits_name_rule(struct lb_flow_table *ft, uint32_t entry)
{
	const struct lb_rule *rule = table_owner_of(ft, entry)->rule;

	if (rule)
		table_entry_of(ft, entry)->rule_hash = lb_hash_name(rule->config->name);
}

/* Returns the backend of the flow with <clues> in <rule>, with a reference; or NULL. */
static struct lb_backend *limits_adopt_backend(const struct lb_rule *rule,
					       const struct lb_rule_clues *clues)
{
	char name[LB_ADDR_STR_MAX];

	lb_addr_format(&clues->server, name);
	return rule ? lb_pool_adopt(rule->pool, rule->config, name, &clues->server) : NULL;
}

/* <adopted>: this daemon has not seen the flow begin, so a sticky client may be new to it. */
static void limits_enter(struct lb_flow_table *ft, uint32_t entry, const struct lb_rule *rule,
			 struct lb_backend *backend, bool adopted)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	const struct lb_addr client = limits_client_of(ft, entry);

	owner->slots = (struct lb_flow_slots){.rule = rule};
	limits_name_rule(ft, entry);
	lb_slots_hold_sticky(&owner->slots, &client, adopted ? backend : NULL);
	lb_slots_adopt(&owner->slots, backend);
	if (!owner->client_waits)
		lb_slots_adopt_client(&owner->slots, &client);
	owner->counted = true;
	owner->asked = 0;
	owner->checked = owner->has_note = owner->copied = owner->astray = owner->rested = false;
	owner->stuck = owner->delayed = false;
	owner->returns = owner->returning = owner->revivals = 0;
	owner->astray_s = 0;
	lb_account_sni_route(ft->opts.account, rule, 1);
	lb_grafts_count_kept(ft->grafts);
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
	const struct lb_rule_clues clues = lb_graft_clues(g);
	const struct lb_rule *rule = lb_flow_table_find_rule(ft, clues);
	struct lb_backend *backend = limits_adopt_backend(rule, &clues);

	if (g->owner == LB_GRAFT_BY_PROGRAM)
		__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, LB_GRAFT_BEGAN_AS_NAT,
				  __ATOMIC_RELAXED);
	limits_enter(ft, entry, rule, backend, true);
	lb_pool_put(&backend);
}

/* An upgrade has dropped the rule of the flow in <entry>. A reload may have brought it back. */
static void limits_find_lost_rule(struct lb_flow_table *ft, uint32_t entry)
{
	const struct lb_rule_clues clues = lb_graft_clues(table_entry_of(ft, entry));
	struct lb_graft_owner *owner = table_owner_of(ft, entry);
	const struct lb_addr client = limits_client_of(ft, entry);
	struct lb_backend *backend;

	owner->rule = lb_flow_table_find_rule(ft, clues);
	if (!owner->rule)
		return;
	backend = limits_adopt_backend(owner->rule, &clues);
	lb_slots_adopt_all(&owner->slots, backend, &client);
	lb_pool_put(&backend);
	lb_account_open(ft->opts.account, owner->rule, 1);
	lb_account_sni_route(ft->opts.account, owner->rule, 1);
}

void lb_flow_table_follow_names(struct lb_flow_table *ft, uint32_t entry)
{
	if (!table_owner_of(ft, entry)->rule)
		limits_find_lost_rule(ft, entry);
	limits_name_rule(ft, entry);
}

struct lb_flow_slots lb_flow_table_release_away(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = table_owner_of(ft, entry);
	const struct lb_addr client = limits_client_of(ft, entry);
	struct lb_flow_slots vacated;

	lb_flows_away_add(ft->grafts->away, entry, lb_slots_split(&owner->slots), &client);
	vacated = lb_slots_move(&owner->slots);
	lb_flow_table_release(ft, entry);
	return vacated;
}

void lb_flow_table_release(struct lb_flow_table *ft, uint32_t entry)
{
	struct lb_graft_owner *owner = lb_grafts_owner(ft->grafts, entry);
	const struct lb_addr client = limits_client_of(ft, entry);

	lb_slots_release(&owner->slots, &client);
	lb_account_sni_route(ft->opts.account, owner->rule, -1);
	owner->rule = NULL;
	owner->counted = owner->client_waits = false;
	if (limits_began_as_nat(ft, entry))
		__atomic_fetch_sub(&ft->grafts->kept_of_nat, 1, __ATOMIC_RELAXED);
	__atomic_fetch_sub(&ft->grafts->kept, 1, __ATOMIC_RELAXED);
}
