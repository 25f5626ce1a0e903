/* SPDX-License-Identifier: MIT */
/*
 * Measures the data in flight of a pair that relay carries. Each direction looks like this:
 *
 *   sender --promised--> our socket --unread--> our other socket --unsent, sent--> receiver
 *                        |<--------------------------- lag ------------------------->|
 *
 * Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_GRAFT_FLIGHT_H
#define LB_TCP_SOCKETS_GRAFT_FLIGHT_H

#include "tcp/sockets/carrier.h"

/* One direction, in bytes of payload. */
struct lb_graft_flight {
	uint64_t received; /* by our socket, since the connection began */
	uint32_t lag;      /* received, and not yet acknowledged by the receiver */
	uint32_t unread;   /* the part of <lag> that relay has yet to write */
	uint32_t unsent;   /* the part of <lag> that is written, and waits in our other socket */
	uint32_t promised; /* the window that the sender was last told */
	uint32_t window;   /* the window that the receiver has last announced */
	uint32_t mss;      /* of the sender */
	uint32_t rtt_us;   /* to the receiver */
	bool recovering;   /* the receiver misses a packet, or, once the pair is placed, we do */
	bool lacks_header; /* the receiver has not acknowledged our PROXY header */
};

/* Measures both directions. 0, -EPIPE when a connection is closing, or another -errno. */
int lb_graft_flight_measure(const struct lb_pair *p, struct lb_graft_flight ret[2]);
/* The memory that the sender's bytes take in our socket. *rcvbuf: the most that they may take. */
uint32_t lb_graft_flight_memory(const struct lb_pair *p, unsigned int d, uint32_t *rcvbuf);

#endif
