/* SPDX-License-Identifier: MIT */
/* Keeps the local ports of grafted flows from all other connections of this host. Main thread. */
#ifndef LB_SERVICE_GRAFT_PORTS_H
#define LB_SERVICE_GRAFT_PORTS_H

#include "base/port_set.h"
#include "config/config.h"

struct lb_port_pool;

/*
 * Makes the kernel reserve the range of <config>. Ports that the kernel still gives to other
 * connections are barred in <port_pool>, and the log says what to do. Call this before any flow
 * can be grafted.
 */
void lb_graft_ports_reserve(struct lb_port_pool *port_pool, const char *instance,
			    const struct lb_graft_config *config);

/*
 * Tells <port_pool> which ports the kernel gives to connections of all kinds. Connections that are
 * never grafted may use these ports too. Workers may run.
 */
void lb_graft_ports_share(struct lb_port_pool *port_pool);

#endif
