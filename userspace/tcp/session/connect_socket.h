/* SPDX-License-Identifier: MIT */
/*
 * Opens the socket towards a backend: its options, its local address and port, and the connect()
 * that begins the handshake. connect.c decides which backend that is, and what a failure means.
 */
#ifndef LB_TCP_SESSION_CONNECT_SOCKET_H
#define LB_TCP_SESSION_CONNECT_SOCKET_H

#include "tcp/session/session.h"

/*
 * Opens a socket that connects to s->backend. Returns the descriptor, which the caller closes, or
 * -errno. -EADDRNOTAVAIL: no local port is left towards this backend, which may be healthy; the log
 * and the backend's counters say so. Afterwards s->pair.ports is set if the flow may be grafted
 * with the local port that it has, else NULL.
 */
int lb_connect_socket(struct lb_session *s);
/*
 * With s->owes_ack, call this as soon as the stages have had their chance to write to the connected
 * backend. It sends the last ACK of the handshake, unless payload has carried it.
 */
void lb_connect_socket_settle(struct lb_session *s);

/*
 * Returns the port allocator that the local port of a connected session belongs to; the backend
 * holds a reference to it. NULL: the backend has no port allocator, because it takes no new
 * connections.
 */
struct lb_ports *lb_connect_socket_ports(struct lb_session *s);

#endif
