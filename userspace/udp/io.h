/* SPDX-License-Identifier: MIT */
/*
 * Receives datagrams in batches, with recvmmsg(2) and UDP_GRO, and queues those that are to be
 * sent. A payload stays in the buffer that received it until it is sent.
 * This file knows no flow. One thread.
 */
#ifndef LB_UDP_IO_H
#define LB_UDP_IO_H

#include <stdbool.h>
#include <stdint.h>

#include "udp/send.h"

/* Most messages that one call receives. */
#define LB_UDP_BATCH 32u

/*
 * Gives a socket large buffers, and makes it report what struct lb_udp_message needs. Returns 0 or
 * -errno. Any thread.
 */
int lb_udp_socket_prepare(struct lb_udp_socket s);
/* Makes it report the port that each datagram was sent to. Returns 0 or -errno. Any thread. */
int lb_udp_socket_report_ports(struct lb_udp_socket s);
/* Marks it as ours, so that a wide range takes its port as soon as it is closed (lb/ranges.h). */
void lb_udp_socket_mark(struct lb_udp_socket s);
/* Lets it hold so many <times> the datagrams of a prepared socket. */
void lb_udp_socket_hold(struct lb_udp_socket s, int times);
/* Keeps peers that have vanished from filling a prepared socket's buffer for all others. */
void lb_udp_socket_serve_many(struct lb_udp_socket s);

struct lb_udp_io;

/* Returns 0 or -ENOMEM. */
int lb_udp_io_new(struct lb_udp_io **ret, const struct lb_udp_sender *sender);
/* Call this after a flush. Does nothing for NULL inside. */
void lb_udp_io_free(struct lb_udp_io **io);

/*
 * Receives up to <most> messages, and returns their number. Their payloads are valid until the next
 * call that receives, or until they are sent if that is later.
 */
uint32_t lb_udp_io_receive(struct lb_udp_io *io, struct lb_udp_socket s, uint32_t most,
			   struct lb_udp_message ret[LB_UDP_BATCH]);

/*
 * Appends <m> to <first> as GRO would have, if it is small and has the same addresses and size.
 * They then pass the stack as one packet. Both must be as they were received, or so joined.
 */
bool lb_udp_io_join(struct lb_udp_message *first, const struct lb_udp_message *m);

/* What ICMP has said about a datagram that a socket has sent. */
struct lb_udp_error {
	struct lb_udp_message quoted; /* its addresses, and the beginning of its payload */
	int error;                    /* positive errno; 0: the report is not from ICMP */
	struct lb_addr reporter;      /* the sender of the ICMP message */
	bool unreachable;             /* its type is "destination unreachable" */
	uint32_t mtu;                 /* with EMSGSIZE */
};
/* Takes a report from the error queue of a socket with IP_RECVERR. False: there is none. */
bool lb_udp_io_receive_error(struct lb_udp_io *io, struct lb_udp_socket s,
			     struct lb_udp_error *ret);

/*
 * Queues <p>. A full queue is flushed, so <unsent> may be called. Parcels with the same socket
 * leave in their order. With a prefix, each datagram leaves on its own, behind a copy of it, and
 * <unsent> gets it without the prefix.
 */
void lb_udp_io_send(struct lb_udp_io *io, const struct lb_udp_parcel *p);
/* Returns when all parcels have left, and all errors are reported. Call this before close(2). */
void lb_udp_io_flush(struct lb_udp_io *io);

#endif
