/* SPDX-License-Identifier: MIT */
/*
 * Lets the programs of the path `nat` spend this node's quota of the limits that a cluster shares
 * (lb/quota.h). Main thread.
 */
#ifndef LB_TCP_NAT_QUOTAS_H
#define LB_TCP_NAT_QUOTAS_H

#include "cluster/limits.h"
#include "config/config.h"
#include "kernel/nat/nat.h"

/*
 * Moves the quotas of <limits> into the tables of <nat>, or with NULL back into the daemon. Does
 * nothing if <limits> is NULL.
 */
void lb_nat_quotas_move(struct lb_limits *limits, struct lb_nat *nat);
/* Tells the programs which limits the rule with the index <rule> shares, by its <config>. */
void lb_nat_quotas_follow(struct lb_nat *nat, uint32_t rule, const struct lb_rule_config *config);

#endif
