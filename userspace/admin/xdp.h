/* SPDX-License-Identifier: MIT */
/* Forwarding at XDP, in the daemon's replies. */
#ifndef LB_ADMIN_XDP_H
#define LB_ADMIN_XDP_H

#include <jansson.h>

struct lb_xdp;

/* Describes the interfaces and their pairs. NULL: out of memory. */
json_t *lb_admin_xdp_status(struct lb_xdp *x);

#endif
