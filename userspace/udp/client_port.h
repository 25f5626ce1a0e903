/* SPDX-License-Identifier: MIT */
/*
 * Flows with `source: client`. They use the sockets of drawn ports like all others, and lb/steer.h
 * says how the answers come back, which they do until the port has rested.
 *
 * The backend sees the client's port, unless another flow has it between the same addresses. No
 * socket is bound to that port, because remote clients choose it. Such a flow has two ports:
 *
 *   the client's   in its key of leg 1: for the backend, and for the programs that forward
 *   the socket's   in lb_udp_socket_key(): for the daemon's sockets, and for netfilter
 */
#ifndef LB_UDP_CLIENT_PORT_H
#define LB_UDP_CLIENT_PORT_H

#include <lb/flow.h>

#include "udp/internal.h"

/* The key with which the answers of <f> pass this host's stack. */
static inline struct lb_udp_key lb_udp_socket_key(const struct lb_udp_flow *f)
{
	struct lb_udp_key key = f->side[LB_LEG_BACKEND].key;

	if (f->socket_port)
		key.own_port = f->socket_port;
	return key;
}

/* Returns the entry of any shard whose lb_udp_socket_key() is <key>, or LB_UDP_NO_ENTRY. */
uint32_t lb_udp_entry_at_socket(const struct lb_udp *u, const struct lb_udp_key *key);

/* Returns that entry if <u> keeps it, else NULL. */
static inline struct lb_udp_entry *lb_udp_find_at_socket(struct lb_udp *u,
							 const struct lb_udp_key *key)
{
	return lb_udp_kept(u, lb_udp_entry_at_socket(u, key));
}

/* Whether a flow with two ports has the lb_udp_socket_key() <key>. <arg> is the struct lb_udp. */
bool lb_udp_client_port_hides(void *arg, const struct lb_udp_key *key);

/*
 * The new entry <e> has its addresses towards the backend, and no port. If the previous flow with
 * the key <client> still rests on the client's port, that entry is freed. Returns whether <e> has
 * got its ports and its steering.
 */
bool lb_udp_client_port_inherit(struct lb_udp_entry *e, const struct lb_udp_key *client);
/*
 * Lets the new entry <e>, which has drawn a port, send from the client's address, and from the port
 * <wanted> if that is free. Returns 0 or -errno.
 */
int lb_udp_client_port_take(struct lb_udp_entry *e, lb_port wanted);
/* The same for an earlier daemon's flow. If it cannot go on, <e> has no port afterwards. */
void lb_udp_client_port_adopt(struct lb_udp_entry *e);
/*
 * Gives <e> another socket if a listener has got its port: steering drops answers that a listener
 * would get. The backend notices nothing. False: the flow cannot go on, and may have no port.
 */
bool lb_udp_client_port_follow(struct lb_udp_entry *e);
/* Ends the steering, before <e> leaves its port. Does nothing for a flow from our own address. */
void lb_udp_client_port_return(struct lb_udp_entry *e);
/* Ends the steering for flows of earlier daemons that were not adopted. */
void lb_udp_client_port_sweep(struct lb_udp *u);

#endif
