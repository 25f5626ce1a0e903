/* SPDX-License-Identifier: MIT */
/* Checks `source`: this host's addresses that connections to backends leave from. Main thread. */
#ifndef LB_SERVICE_SOURCES_H
#define LB_SERVICE_SOURCES_H

#include "config/config.h"

/*
 * 0, or -EADDRNOTAVAIL after a message: this host does not have all of them. Where an address may
 * come later (net.ipv4.ip_nonlocal_bind and its IPv6 twin), that is only a warning. With
 * `cluster.heir` the addresses float, and may be absent: see parts/floating.c.
 */
int lb_sources_check(const struct lb_config *config);

#endif
