/* SPDX-License-Identifier: MIT */
/* Builds the rules of a Service for this host: one for each port and family that it has. Pure. */
#ifndef LB_TOOLS_KUBE_RULES_H
#define LB_TOOLS_KUBE_RULES_H

#include "tools/lb-kube/claims.h"

void lb_kube_rules_build(const struct lb_kube_claims *claims, struct lb_kube_service *s);
/* Whether new <claims> may give <s> other rules, although it has not changed itself. */
bool lb_kube_rules_depend(const struct lb_kube_claims *claims, struct lb_kube_service *s);

#endif
