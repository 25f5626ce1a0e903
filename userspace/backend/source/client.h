/* SPDX-License-Identifier: MIT */
/*
 * Connects to a backend from a client's address (`source: client`). lb/steer.h says how the answers
 * reach the socket.
 *
 * The port is one of ours, from the range of grafts: one client may reach one backend by two rules
 * from the same port. The range lies below the ports that clients use themselves, so their own
 * connections through this host are not in the way. Each client has all ports of the range.
 */
#ifndef LB_BACKEND_SOURCE_CLIENT_H
#define LB_BACKEND_SOURCE_CLIENT_H

#include "backend/source/source.h"

struct lb_graft_table;

struct lb_client_source {
	const struct lb_addr *client;  /* its port does not count; it may be v4-mapped */
	struct lb_sources *sources;    /* of the backend */
	struct lb_graft_table *grafts; /* their ports are avoided; NULL: there are none */
	lb_source_prepare prepare;     /* may be NULL */
	void *arg;
};

/* The ports of such connections. */
static inline struct lb_ports *lb_source_client_ports(const struct lb_sources *sources)
{
	return sources->all[sources->count].ports;
}

/*
 * Starts a connection to <to>, and sets *port to its local port. Returns a non-blocking socket, or
 * -errno: -EADDRNOTAVAIL if the client has no port left, -EAFNOSUPPORT if its address is of another
 * family, -EINVAL if no single host can have it. Any thread.
 */
int lb_source_client_connect(const struct lb_client_source *from, const struct lb_addr *to,
			     uint16_t *port);

#endif
