/* SPDX-License-Identifier: MIT */
/*
 * See rule_path.h. The order of the reasons is that in which a session finds them (session_make()
 * and forward/carrier.c), so that a rule says what the access log says of its flows.
 */
#include "service/rule_path.h"

#include "service/rule.h"

/* The daemon says LB_WHY_CONFIGURED of a path that it has not opened. But this rule asks for it. */
static enum lb_why path_missed(enum lb_why why)
{
	return why == LB_WHY_CONFIGURED ? LB_WHY_NOT_OPENED : why;
}

/* What keeps the rule's new connections off the path `nat`. */
static enum lb_why path_why_not_nat(const struct lb_service *s, const struct lb_rule *rule)
{
	enum lb_why why = __atomic_load_n(&rule->nat_why, __ATOMIC_RELAXED);

	if (rule->config->acceleration == LB_ACCELERATION_GRAFT)
		return LB_WHY_CONFIGURED;
	if (why == LB_WHY_NONE)
		why = lb_service_nat_why(s);
	return why != LB_WHY_NONE ? path_missed(why)
				  : __atomic_load_n(&rule->nat_why_lately, __ATOMIC_RELAXED);
}

/* Whether a reason against the path `nat` holds against grafts too. */
static bool path_bars_grafts(enum lb_why why)
{
	return why == LB_WHY_FAMILY || why == LB_WHY_IPSEC || why == LB_WHY_UNSEEN;
}

struct lb_rule_path lb_rule_path(const struct lb_service *s, const struct lb_rule *rule)
{
	enum lb_why no_sockmap = path_missed(lb_service_kernel(s)->why), why;
	enum lb_carrier_id sockets =
		no_sockmap == LB_WHY_NONE ? LB_CARRIER_SOCKMAP : LB_CARRIER_RELAY;

	if (rule->config->tls.enabled || rule->config->backend_tls.enabled)
		return (struct lb_rule_path){LB_CARRIER_RELAY, LB_WHY_TLS};
	if (rule->same_host)
		return (struct lb_rule_path){LB_CARRIER_RELAY, LB_WHY_SAME_HOST};
	if (rule->config->acceleration == LB_ACCELERATION_RELAY)
		return (struct lb_rule_path){LB_CARRIER_RELAY, LB_WHY_CONFIGURED};
	if (!lb_rule_may_graft(rule->config))
		return (struct lb_rule_path){
			sockets, no_sockmap != LB_WHY_NONE ? no_sockmap : LB_WHY_CONFIGURED};
	if (rule->config->bandwidth_limit.enabled)
		return (struct lb_rule_path){sockets, no_sockmap != LB_WHY_NONE ? no_sockmap
										: LB_WHY_LIMITED};
	if (!lb_service_graft_table(s))
		return (struct lb_rule_path){sockets, path_missed(lb_service_graft(s)->why)};
	why = path_why_not_nat(s, rule);
	if (why == LB_WHY_NONE)
		return (struct lb_rule_path){LB_CARRIER_NAT, why};
	/* A rule keeps its buckets when a reload removes the limit, and is not grafted then. */
	return (struct lb_rule_path){
		path_bars_grafts(why) || rule->bandwidth_limit ? sockets : LB_CARRIER_GRAFT, why};
}

bool lb_rule_path_is_chosen(struct lb_rule_path path)
{
	switch (path.why) {
	case LB_WHY_NONE:
	case LB_WHY_CONFIGURED:
	case LB_WHY_TLS:
	case LB_WHY_SAME_HOST:
	case LB_WHY_LIMITED:
	case LB_WHY_FAMILY:
	case LB_WHY_SNI:
	case LB_WHY_PROXY_PROTOCOL:
	case LB_WHY_CLIENT_LIMIT:
	case LB_WHY_CLUSTER:
	case LB_WHY_BACKENDS:
		return true;
	default:
		return false;
	}
}
