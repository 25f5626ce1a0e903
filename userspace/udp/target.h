/* SPDX-License-Identifier: MIT */
/* Where a flow's datagrams go. Its backend may have no port: see config/portless.h. */
#ifndef LB_UDP_TARGET_H
#define LB_UDP_TARGET_H

#include <lb/flow.h>

#include "base/server_addr.h"
#include "config/portless.h"
#include "udp/internal.h"

static inline uint16_t lb_udp_target_port(const struct lb_udp_entry *e)
{
	return ntohs(lb_udp_flow_of(e)->side[LB_LEG_BACKEND].key.peer_port);
}

static inline struct lb_addr lb_udp_target(const struct lb_udp_entry *e)
{
	return lb_server_addr_at(&e->backend->addr, lb_udp_target_port(e));
}

/* Whether a failure of <e> says nothing about its backend. */
static inline bool lb_udp_port_may_be_closed(const struct lb_udp_entry *e)
{
	return lb_config_may_be_closed(e->rule->config, &e->backend->addr, lb_udp_target_port(e));
}

#endif
