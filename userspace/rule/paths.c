/* SPDX-License-Identifier: MIT */
/* See paths.h. This file must never name a key other than `acceleration` and `balance`. */
#include "rule/paths.h"

#include "backend/balance/method.h"

static const enum lb_carrier_id paths_asked[] = {
	[LB_ACCELERATION_RELAY] = LB_CARRIER_RELAY, [LB_ACCELERATION_SOCKMAP] = LB_CARRIER_SOCKMAP,
	[LB_ACCELERATION_GRAFT] = LB_CARRIER_GRAFT, [LB_ACCELERATION_NAT] = LB_CARRIER_NAT,
	[LB_ACCELERATION_AUTO] = LB_CARRIER_NAT,
};

struct lb_paths lb_rule_paths(const struct lb_rule_config *config)
{
	struct lb_paths paths = {.asked = paths_asked[config->acceleration]};

	memcpy(paths.obstacle, config->obstacle, sizeof(paths.obstacle));
	if (!paths.obstacle[LB_CARRIER_NAT] && !lb_balance_methods[config->balance]->in_kernel.runs)
		paths.obstacle[LB_CARRIER_NAT] = LB_WHY_BALANCE;
	return paths;
}

enum lb_why lb_rule_why_not(const struct lb_rule_config *config, enum lb_carrier_id path)
{
	const struct lb_paths paths = lb_rule_paths(config);

	return path > paths.asked ? LB_WHY_CONFIGURED : paths.obstacle[path];
}

enum lb_why lb_rule_why_udp_graft(const struct lb_rule_config *config)
{
	return config->acceleration == LB_ACCELERATION_GRAFT ? LB_WHY_CONFIGURED : LB_WHY_NONE;
}

bool lb_rule_suits_tcp_nat(const struct lb_rule_config *config)
{
	return !lb_config_is_udp(config) && lb_rule_why_not(config, LB_CARRIER_NAT) == LB_WHY_NONE;
}
