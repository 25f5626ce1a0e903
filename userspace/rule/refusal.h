/* SPDX-License-Identifier: MIT */
/* Which clients a rule refuses for their address alone, and the debug log of refusals. */
#ifndef LB_RULE_REFUSAL_H
#define LB_RULE_REFUSAL_H

#include "rule/rule.h"

/* Whether one of <bans> holds for <client> in <rule>. Both <bans> and <rule> may be NULL. */
bool lb_is_banned(struct lb_ban_list *bans, const struct lb_rule *rule,
		  const struct lb_addr *client);
/* Whether a ban or the access lists keep <client> out. *ret then says which; a ban comes first. */
bool lb_rule_refuses(const struct lb_rule *rule, const struct lb_addr *client, enum lb_reason *ret);

#define LB_REFUSALS_PER_SECOND 20u

/*
 * At the level debug, logs that <who> has refused <client>. Within a second, the log gets no such
 * line twice, and LB_REFUSALS_PER_SECOND of them at most. Any thread.
 */
void lb_refusal_log(const struct lb_rule *rule, const struct lb_addr *client, const char *who,
		    const char *cause);

#endif
