/* SPDX-License-Identifier: MIT */
/*
 * Limits of the path `nat` that a host can reach. `lbctl status` names those that are reached, and
 * the log tells when one is. docs/limits.md lists them. Any thread may call these functions.
 */
#ifndef LB_TCP_NAT_LIMITS_H
#define LB_TCP_NAT_LIMITS_H

#include <stdbool.h>

struct lb_nat_env;

enum lb_nat_limit {
	LB_NAT_LIMIT_PORTS,     /* some local ports could not be reserved */
	LB_NAT_LIMIT_LISTENERS, /* LB_NAT_LISTENERS_MAX */
	LB_NAT_LIMIT_ROUTES,    /* LB_NAT_ROUTES_MAX */
	LB_NAT_LIMIT_RULES,     /* LB_NAT_RULES_MAX */
	LB_NAT_LIMIT_BACKENDS,  /* LB_NAT_BACKENDS_MAX */
	LB_NAT_LIMIT_TABLES,    /* a table could not be created */
	LB_NAT_LIMIT_LEAST,     /* LB_NAT_LOAD_MAX */
	LB_NAT_LIMIT_MAX_
};

/* Notes whether <limit> is reached. Warns if it is, and was not before. */
void lb_nat_limit_note(struct lb_nat_env *env, enum lb_nat_limit limit, bool reached);
/* Returns a sentence about <limit>, or NULL while it is not reached. */
const char *lb_nat_limit_text(const struct lb_nat_env *env, enum lb_nat_limit limit);

#endif
