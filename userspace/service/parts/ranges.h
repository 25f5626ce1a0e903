/* SPDX-License-Identifier: MIT */
/* Wide ranges of ports (lb/ranges.h). service/listeners.c attaches them with the listeners. */
#ifndef LB_SERVICE_PARTS_RANGES_H
#define LB_SERVICE_PARTS_RANGES_H

#include "config/config.h"
#include "host/bound.h"

struct lb_ranges_service;

/*
 * Attaches a program for the wide ranges of <config>, if it has any. <tcp> and <udp> list the
 * listeners. Returns 0, or -errno after a message.
 */
int lb_ranges_serve(struct lb_ranges_service **ret, const struct lb_config *config,
		    const struct lb_bound *tcp, const struct lb_bound *udp);
/* Does nothing for NULL inside. */
void lb_ranges_end(struct lb_ranges_service **r);

#endif
