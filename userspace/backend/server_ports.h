/* SPDX-License-Identifier: MIT */
/*
 * The ports at which backends on this host listen, for all rules. While such a server restarts,
 * bind(2) would give its port to the daemon. So the allocators of local ports ask here. Any thread.
 */
#ifndef LB_BACKEND_SERVER_PORTS_H
#define LB_BACKEND_SERVER_PORTS_H

#include "base/addr.h"

/* An address of a backend or of its health check, on any host. Zeroed, it is not listed. */
struct lb_server_port {
	struct lb_server_port *next, **link; /* those with the same port and protocol */
	struct lb_addr addr;
	bool udp;
};

/* Lists <s> with <addr>, in place of its earlier address. NULL or port 0 only removes it. */
void lb_server_port_set(struct lb_server_port *s, const struct lb_addr *addr, bool udp);
/* Whether a listed address of this host has <port>. Cheap. It notices new addresses within 2 s. */
bool lb_server_port_is_local(uint16_t port, bool udp);
/* Whether <addr> is listed. Cheap. */
bool lb_server_port_is_listed(const struct lb_addr *addr, bool udp);

/* Is told when an address is listed, and when it is not any more. <changed> runs under a lock. */
struct lb_server_port_observer {
	void (*changed)(struct lb_server_port_observer *o, const struct lb_server_port *s,
			bool listed);
	struct lb_server_port_observer *next;
};
/* Begins with the addresses that are listed already. */
void lb_server_ports_observe(struct lb_server_port_observer *o);
/* Does nothing if <o> does not observe. */
void lb_server_ports_unobserve(const struct lb_server_port_observer *o);

#endif
