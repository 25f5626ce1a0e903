/* SPDX-License-Identifier: MIT */
/* The part of the state (state.h) that is about forwarding at XDP. Main thread. */
#ifndef LB_UPGRADE_XDP_H
#define LB_UPGRADE_XDP_H

#include <jansson.h>
#include <stdbool.h>

struct lb_xdp;

/* Writes the counters, the open pairs, and whether XDP is switched off. NULL: out of memory. */
json_t *lb_takeover_xdp_write(struct lb_xdp *x);
/* With <counters> it reads only those. <j> is NULL if the previous daemon knows no XDP. */
void lb_takeover_xdp_read(struct lb_xdp *x, const json_t *j, bool counters);

#endif
