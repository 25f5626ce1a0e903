/* SPDX-License-Identifier: MIT */
/*
 * `acl_cut_existing` beyond a reload of one daemon: for flows that it has got from another, and for
 * those that stay in old daemons. The daemon that serves is connected to one of these at most, and
 * to none after a crash. So it keeps its lists in the run directory, where they all look. Main
 * thread.
 */
#ifndef LB_SERVICE_ACL_CUT_H
#define LB_SERVICE_ACL_CUT_H

#include <stdbool.h>

#include "base/addr.h"

struct lb_rule;
struct lb_service;

/* Whether a flow of <client> has to end. <rule> may be a route. */
bool lb_acl_cut_ends(const struct lb_rule *rule, const struct lb_addr *client);
/* Ends all such flows. */
void lb_acl_cut_flows(struct lb_service *s);
/* Ends the flows of the retired <rule> that <into> denies, which has taken over their address. */
void lb_acl_cut_merged(struct lb_service *s, const struct lb_rule *rule,
		       const struct lb_rule *into);

/* Shows the rules and their lists to old daemons. Call it after the start and each reload. */
void lb_acl_cut_publish(struct lb_service *s);
/* Removes them, when the daemon that serves ends. */
void lb_acl_cut_withdraw(struct lb_service *s);
/* In an old daemon: ends the flows that newly published lists deny. */
void lb_acl_cut_follow(struct lb_service *s);
/* The last old daemon removes the lists when it ends: a daemon of an earlier version would not. */
void lb_acl_cut_leave(struct lb_service *s);

#endif
