/* SPDX-License-Identifier: MIT */
/*
 * The writer's decision which Service gets which addresses and ports. Pure.
 *
 * Invariants
 *  I1  A Service keeps what its status has, unless it asks for something else that is available.
 *  I2  A promise holds until the Service has a new version. It is written on the condition of the
 *      old one, so even a write without an answer cannot give away anything twice.
 *  I3  What a Service gives up is free only when its status shows that.
 */
#ifndef LB_TOOLS_KUBE_GRANTS_H
#define LB_TOOLS_KUBE_GRANTS_H

#include "tools/lb-kube/store.h"

/* Gives a promise to each Service whose status has to change, and that has none. */
void lb_kube_grants_decide(struct lb_kube_store *store);

#endif
