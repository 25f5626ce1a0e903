/* SPDX-License-Identifier: MIT */
/* See handshakes.h. The programs write lb_nat_side.rule only when they begin a flow. */
#include "tcp/nat/handshakes.h"

#include "kernel/nat/nat.h"
#include "rule/find.h"
#include "tcp/nat/nat.h"
#include "tcp/table/entries.h"

/* The index of a rule that this daemon lacks. No table has such an entry. */
#define NO_RULE UINT16_MAX

static uint16_t handshakes_find_rule(const struct lb_nat_env *env, const struct lb_graft *g)
{
	const struct lb_rule_clues clues = lb_graft_clues(g);
	const struct lb_rule *rule = lb_rule_find(env->rules, *env->rules_count, &clues);

	return rule ? (uint16_t)lb_rule_whole(rule)->index : NO_RULE;
}

void lb_nat_handshakes_renumber(const struct lb_nat_env *env)
{
	/* By the old index. A flood of SYNs leaves many handshakes, but those of few rules. */
	struct {
		uint32_t hash;
		uint16_t index;
		bool is_known;
	} found[LB_NAT_RULES_MAX] = {};

	for (uint32_t i = 0; i < lb_graft_table_entries_made(env->table); i++) {
		struct lb_nat_side *side = lb_nat_side(env->nat, i);
		const struct lb_graft *g;
		uint16_t was;

		if (!(__atomic_load_n(&side->live, __ATOMIC_ACQUIRE) & LB_NAT_HALF))
			continue;
		was = side->rule % LB_NAT_RULES_MAX;
		g = lb_graft_table_entry(env->table, i);
		if (!found[was].is_known || found[was].hash != g->rule_hash) {
			found[was].hash = g->rule_hash;
			found[was].index = handshakes_find_rule(env, g);
			found[was].is_known = true;
		}
		__atomic_store_n(&side->rule, found[was].index, __ATOMIC_RELAXED);
	}
}
