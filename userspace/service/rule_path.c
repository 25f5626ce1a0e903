/* SPDX-License-Identifier: MIT */
/*
 * See rule_path.h. Adds to rule/paths.h what the daemon and this host rule out. The order of the
 * reasons is that in which a session finds them (session_make() and tcp/sockets/carrier.c), so that
 * a rule says what the access log says of its flows.
 */
#include "service/rule_path.h"

#include "config/schema/schema.h"
#include "rule/paths.h"
#include "rule/rule.h"
#include "udp/report.h"

/* The daemon says LB_WHY_CONFIGURED of a path that it has not opened. But this rule asks for it. */
static enum lb_why path_missed(enum lb_why why)
{
	return why == LB_WHY_CONFIGURED ? LB_WHY_NOT_OPENED : why;
}

/* What keeps the rule's new connections off the path `nat`. */
static enum lb_why path_why_not_nat(const struct lb_service *s, const struct lb_rule *rule)
{
	enum lb_why why = __atomic_load_n(&rule->nat_why, __ATOMIC_RELAXED);

	if (lb_rule_paths(rule->config).asked < LB_CARRIER_NAT)
		return LB_WHY_CONFIGURED;
	if (why == LB_WHY_NONE)
		why = lb_service_nat_why(s);
	return why != LB_WHY_NONE ? path_missed(why)
				  : __atomic_load_n(&rule->nat_why_lately, __ATOMIC_RELAXED);
}

/* Whether a reason against the path `nat` holds against grafts too. */
static bool path_bars_grafts(enum lb_why why)
{
	return why == LB_WHY_FAMILY || why == LB_WHY_IPSEC || why == LB_WHY_UNSEEN ||
	       why == LB_WHY_OFFLOAD;
}

static struct lb_rule_path path_of_udp(const struct lb_udp *udp, const struct lb_rule *rule)
{
	enum lb_why why = lb_rule_why_not(rule->config, LB_CARRIER_GRAFT);

	if (!why)
		why = udp ? path_missed(lb_udp_why_not_kernel(udp)) : LB_WHY_CHANGING;
	if (!why)
		why = __atomic_load_n(&rule->nat_why_lately, __ATOMIC_RELAXED);
	if (why)
		return (struct lb_rule_path){LB_CARRIER_RELAY, why};
	return (struct lb_rule_path){LB_CARRIER_GRAFT, lb_rule_why_udp_graft(rule->config)};
}

static struct lb_rule_path path_of_tcp(const struct lb_service *s, const struct lb_rule *rule)
{
	const struct lb_paths paths = lb_rule_paths(rule->config);
	enum lb_why no_sockmap = path_missed(lb_service_kernel(s)->why);
	enum lb_why why = lb_rule_why_not(rule->config, LB_CARRIER_GRAFT);
	enum lb_carrier_id sockets =
		no_sockmap == LB_WHY_NONE ? LB_CARRIER_SOCKMAP : LB_CARRIER_RELAY;

	if (paths.obstacle[LB_CARRIER_SOCKMAP])
		return (struct lb_rule_path){LB_CARRIER_RELAY, paths.obstacle[LB_CARRIER_SOCKMAP]};
	if (rule->same_host)
		return (struct lb_rule_path){LB_CARRIER_RELAY, LB_WHY_SAME_HOST};
	if (paths.asked == LB_CARRIER_RELAY)
		return (struct lb_rule_path){LB_CARRIER_RELAY, LB_WHY_CONFIGURED};
	if (why)
		return (struct lb_rule_path){sockets, no_sockmap ? no_sockmap : why};
	if (!lb_service_graft_table(s))
		return (struct lb_rule_path){sockets, path_missed(lb_service_graft(s)->why)};
	why = path_why_not_nat(s, rule);
	if (why == LB_WHY_NONE)
		return (struct lb_rule_path){LB_CARRIER_NAT, why};
	/* A rule keeps its buckets when a reload removes the limit, and is not grafted then. */
	return (struct lb_rule_path){
		path_bars_grafts(why) || rule->bandwidth_limit ? sockets : LB_CARRIER_GRAFT, why};
}

struct lb_rule_path lb_rule_path(const struct lb_service *s, const struct lb_rule *rule)
{
	return lb_config_is_udp(rule->config) ? path_of_udp(lb_service_udp(s), rule)
					      : path_of_tcp(s, rule);
}

struct lb_rule_path lb_rule_path_across_families(const struct lb_service *s,
						 const struct lb_rule *rule)
{
	const struct lb_rule_path path = lb_rule_path(s, rule);
	bool sockmap = !lb_config_is_udp(rule->config) && !lb_service_kernel(s)->why;

	if (path.carrier < LB_CARRIER_GRAFT)
		return path;
	return (struct lb_rule_path){sockmap ? LB_CARRIER_SOCKMAP : LB_CARRIER_RELAY,
				     LB_WHY_FAMILY};
}

enum lb_why lb_path_why_no_nat(const struct lb_service *s)
{
	const struct lb_udp *udp = lb_service_udp(s);
	enum lb_why why = lb_service_nat_why(s);

	return why == LB_WHY_CONFIGURED && udp && !lb_udp_why_not_kernel(udp) ? LB_WHY_NONE : why;
}

bool lb_rule_path_is_chosen(struct lb_rule_path path)
{
	return path.why == LB_WHY_NONE || path.why == LB_WHY_CONFIGURED ||
	       path.why == LB_WHY_FAMILY || path.why == LB_WHY_BACKENDS ||
	       path.why == LB_WHY_BALANCE || path.why == LB_WHY_STICKY ||
	       lb_schema_gives_why(&lb_schema_rule, path.why);
}
