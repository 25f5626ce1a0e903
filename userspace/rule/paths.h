/* SPDX-License-Identifier: MIT */
/*
 * Which forwarding paths the configuration of a rule allows. Each key names the paths that honour
 * it in config/schema/rule.c, and each balancing method in its own file. What the host or a single
 * connection rules out is not known here. Pure, and cheap enough for every connection.
 */
#ifndef LB_RULE_PATHS_H
#define LB_RULE_PATHS_H

#include "config/config.h"

struct lb_paths {
	/* `acceleration` asks for this path and the slower ones. */
	enum lb_carrier_id asked;
	/* Why the other keys keep the rule off each path; LB_WHY_NONE: they do not. */
	enum lb_why obstacle[LB_CARRIER_MAX_];
};

/* A route has the paths of its rule, unless it differs from it in TLS. */
struct lb_paths lb_rule_paths(const struct lb_rule_config *config);
/* Both members together: why the rule cannot take <path>. LB_WHY_NONE: it can. */
enum lb_why lb_rule_why_not(const struct lb_rule_config *config, enum lb_carrier_id path);
/* The reason that a UDP rule and its flows report on `graft`, which is UDP's fastest path. */
enum lb_why lb_rule_why_udp_graft(const struct lb_rule_config *config);
/* Whether the rule belongs to nat/, which begins TCP connections only. */
bool lb_rule_suits_tcp_nat(const struct lb_rule_config *config);

/*
 * The one reason that a flow of the daemon reports. <why> has kept it off a faster path since it
 * began, and <nat_why> from beginning in the kernel.
 */
static inline enum lb_why lb_why_of_flow(enum lb_why why, enum lb_why nat_why)
{
	bool unhindered = why == LB_WHY_NONE || why == LB_WHY_SHORT;
	bool missed_nat = nat_why != LB_WHY_NONE && nat_why != LB_WHY_CONFIGURED;

	return unhindered && missed_nat ? nat_why : why;
}

#endif
