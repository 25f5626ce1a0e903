/* SPDX-License-Identifier: MIT */
/* Connects forwarding at XDP (xdp/xdp.h) with the other parts of a service. Main thread. */
#ifndef LB_SERVICE_PARTS_XDP_H
#define LB_SERVICE_PARTS_XDP_H

struct lb_service;

/*
 * Loads or unloads, as the configuration in force says. lb_xdp_start() is still to be called. Where
 * XDP cannot be used, the log says why.
 */
void lb_service_follow_xdp(struct lb_service *s);

#endif
