/* SPDX-License-Identifier: MIT */
/*
 * Gives each address a number for its VRRP instance, which must be the same on all nodes. So the
 * numbers follow from the status of all Services, whether or not this node attracts them. Pure.
 */
#ifndef LB_TOOLS_KUBE_VRRP_IDS_H
#define LB_TOOLS_KUBE_VRRP_IDS_H

#include "tools/lb-kube/store.h"

/* Returns the text of the file LB_ANNOUNCING_IDS. Free it with free(3). */
char *lb_kube_vrrp_ids_print(const struct lb_kube_store *store);

#endif
