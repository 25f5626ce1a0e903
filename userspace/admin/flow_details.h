/* SPDX-License-Identifier: MIT */
/*
 * What `flows ID` shows beside the flow's line in the list: the addresses of both connections, and
 * the bpftool commands that print its elements in the kernel's maps.
 */
#ifndef LB_ADMIN_FLOW_DETAILS_H
#define LB_ADMIN_FLOW_DETAILS_H

#include <jansson.h>

#include "flow/store.h"

/* Returns a new object; NULL: out of memory. In the thread of the flow's worker. */
json_t *lb_admin_flow_details(const struct lb_flow_ref *f);

#endif
