/* SPDX-License-Identifier: MIT */
/* Keeps the rules of all Services within what one daemon can take. Pure. */
#ifndef LB_TOOLS_KUBE_CAPACITY_H
#define LB_TOOLS_KUBE_CAPACITY_H

#include "tools/lb-kube/store.h"

struct lb_kube_capacity {
	size_t limit;
	const char *what;
};
extern const struct lb_kube_capacity lb_kube_capacities[LB_KUBE_MEASURES];

/* Leaves out Services until the rest fits: first the largest ones of the largest namespace. */
void lb_kube_capacity_fit(const struct lb_kube_store *store);

#endif
