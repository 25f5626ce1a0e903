/* SPDX-License-Identifier: MIT */
/*
 * Compiles the access lists of rules. Rules with the same lists get the same search tree, and the
 * same maps in the kernel. Any thread.
 */
#ifndef LB_SERVICE_ACL_SHARE_H
#define LB_SERVICE_ACL_SHARE_H

#include "config/config.h"
#include "rule/limits/acl.h"

bool lb_acl_share_has_lists(const struct lb_rule_config *config);
/* Whether the lists of two rules have the same entries, without a look at those in files. */
bool lb_acl_share_is_same(const struct lb_rule_config *a, const struct lb_rule_config *b);

/* Makes *ret the lists of <config>, if it has any. Returns 0 or -ENOMEM. */
int lb_acl_share_get(struct lb_acl **ret, const struct lb_rule_config *config);
/* Gives up what that function has returned. *acl may be NULL, and becomes NULL. */
void lb_acl_share_put(struct lb_acl **acl);

#endif
