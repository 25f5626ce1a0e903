/* SPDX-License-Identifier: MIT */
/* See clients.h. */
#include "tcp/nat/clients.h"

#include <string.h>

#include "base/hash.h"
#include "base/log.h"
#include "kernel/nat/conns.h"
#include "kernel/nat/nat.h"
#include "rule/limits/client_connection_limit.h"
#include "rule/paths.h"
#include "rule/rule.h"
#include "tcp/nat/nat.h"

/* A rule that has left the path may still have flows there, as long as it has backends there. */
static bool clients_need_kernel(const struct lb_nat_env *env, const struct lb_rule *rule)
{
	if (!rule->config || !rule->config->client_connection_limit)
		return false;
	return lb_rule_suits_tcp_nat(rule->config) ||
	       __atomic_load_n(&lb_nat_rule(env->nat, rule->index)->first, __ATOMIC_RELAXED);
}

/* Returns whether the kernel begins to count the clients of <rule> now. */
static bool clients_follow_rule(const struct lb_nat_env *env, const struct lb_rule *rule)
{
	struct lb_nat_conns_rule *shared = lb_nat_conns_rule(env->nat, rule->index);
	bool counted = __atomic_load_n(&shared->limit, __ATOMIC_RELAXED);
	int err;

	if (!clients_need_kernel(env, rule)) {
		lb_client_connection_limit_set_nat(rule->client_connection_limit, NULL, 0);
		return false;
	}
	/* Without tables the programs leave all SYNs of the rule to the listener. */
	err = lb_nat_conns_open_tables(env->nat);
	if (err)
		lb_warn("rule %s: nat cannot count the connections of clients, so the daemon "
			"accepts them: %s",
			rule->config->name, strerror(-err));
	__atomic_store_n(&shared->name_hash, lb_hash_name(rule->config->name), __ATOMIC_RELAXED);
	lb_client_connection_limit_set_nat(rule->client_connection_limit, env->nat, rule->index);
	return !counted;
}

void lb_nat_clients_follow(const struct lb_nat_env *env)
{
	bool begins = false;

	for (size_t i = 0; i < *env->rules_count && i < LB_NAT_RULES_MAX; i++)
		if (env->rules[i].client_connection_limit)
			begins |= clients_follow_rule(env, &env->rules[i]);
	if (begins)
		env->take_flows(env);
}

void lb_nat_clients_forget(const struct lb_nat_env *env)
{
	for (size_t i = 0; i < *env->rules_count; i++)
		if (env->rules[i].client_connection_limit)
			lb_client_connection_limit_set_nat(env->rules[i].client_connection_limit,
							   NULL, 0);
	lb_nat_conns_drop_tables(env->nat);
}
