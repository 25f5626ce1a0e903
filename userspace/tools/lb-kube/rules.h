/* SPDX-License-Identifier: MIT */
/* Builds the rules of a Service for this host: one for each port and family that it has. Pure. */
#ifndef LB_TOOLS_KUBE_RULES_H
#define LB_TOOLS_KUBE_RULES_H

#include "tools/lb-kube/claims.h"

/* What all Services together may use of the daemon's limits. The rest is for lb.yaml. */
#define LB_KUBE_RULES_MAX  4000u
#define LB_KUBE_VALUES_MAX (LB_YAML_NODES_MAX / 8 * 7)
#define LB_KUBE_BYTES_MAX  (LB_YAML_BYTES_MAX / 8 * 7)

void lb_kube_rules_build(const struct lb_kube_claims *claims, struct lb_kube_service *s);
/* Leaves out the largest Services, until the other rules that are not left out fit the limits. */
void lb_kube_rules_fit(const struct lb_kube_store *store);

#endif
