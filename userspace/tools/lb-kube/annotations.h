/* SPDX-License-Identifier: MIT */
/* Turns the annotations of a Service into keys of its rules. Pure. */
#ifndef LB_TOOLS_KUBE_ANNOTATIONS_H
#define LB_TOOLS_KUBE_ANNOTATIONS_H

#include "tools/lb-kube/service.h"

/* The annotations that set no key, and their names with MetalLB. */
#define LB_KUBE_ADDRESSES           "addresses"
#define LB_KUBE_SHARING_KEY         "sharing-key"
#define LB_KUBE_METALLB_ADDRESSES   "loadBalancerIPs"
#define LB_KUBE_METALLB_SHARING_KEY "allow-shared-ip"

/* Returns the keys for the TCP or UDP ports, and complains. NULL: these ports must stay closed. */
json_t *lb_kube_annotations_read(struct lb_kube_service *s, bool udp);
/*
 * Complains of annotations that are unknown, those of MetalLB too, or for a protocol that is not in
 * <has>, by `udp`.
 */
void lb_kube_annotations_check_names(struct lb_kube_service *s, const bool has[2]);

#endif
