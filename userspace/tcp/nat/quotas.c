/* SPDX-License-Identifier: MIT */
/* See quotas.h. */
#include "tcp/nat/quotas.h"

#include <string.h>

static void quotas_add_key(void *nat, uint64_t key, uint32_t index)
{
	lb_nat_add_key(nat, key, index);
}

static void quotas_remove_key(void *nat, uint64_t key)
{
	lb_nat_remove_key(nat, key);
}

void lb_nat_quotas_move(struct lb_limits *limits, struct lb_nat *nat)
{
	struct lb_share_home home = {
		.add = quotas_add_key, .remove = quotas_remove_key, .arg = nat};

	if (!limits)
		return;
	if (nat) {
		home.node = &lb_nat_quotas(nat)->node;
		home.quotas = lb_nat_quotas(nat)->all;
	}
	lb_limits_move(limits, nat ? &home : NULL);
}

static void quotas_set_flag(struct lb_nat_rule *r, uint8_t flag, bool on)
{
	if (on)
		__atomic_fetch_or(&r->flags, flag, __ATOMIC_SEQ_CST);
	else
		__atomic_fetch_and(&r->flags, (uint8_t)~flag, __ATOMIC_SEQ_CST);
}

static uint32_t quotas_id_of(uint32_t per_second, uint32_t burst)
{
	return lb_quota_limit(per_second, burst ? burst : per_second);
}

void lb_nat_quotas_follow(struct lb_nat *nat, uint32_t rule, const struct lb_rule_config *config)
{
	const struct lb_rate_limit_config *rates = &config->rate_limit;
	struct lb_nat_rule *r = lb_nat_rule(nat, rule);

	r->shared_name = lb_hash(config->name, strlen(config->name));
	r->client_limit_id = quotas_id_of(rates->connections_per_second, rates->burst);
	r->rule_limit_id = quotas_id_of(rates->rule_connections_per_second, rates->rule_burst);
	quotas_set_flag(r, LB_NAT_RULE_SHARED_RATES, rates->enabled && rates->cluster);
	quotas_set_flag(r, LB_NAT_RULE_SHARED_SLOTS, config->connection_limits.cluster);
}
