/* SPDX-License-Identifier: MIT */
/*
 * Receives and sends datagrams in batches: recvmmsg(2) and sendmmsg(2), with UDP_GRO and
 * UDP_SEGMENT. A payload stays in the buffer that received it until it is sent. This file knows no
 * flow. One thread.
 */
#ifndef LB_UDP_IO_H
#define LB_UDP_IO_H

#include <stdint.h>

#include "base/addr.h"

/* Most messages that one call receives. */
#define LB_UDP_BATCH 32u

/* A datagram, or several of one peer that the kernel has joined. */
struct lb_udp_message {
	struct lb_addr peer; /* its sender or its receiver */
	struct lb_addr own;  /* this host's address, without a port; no family: broadcast */
	const uint8_t *data;
	uint32_t bytes;
	uint16_t size;     /* of each datagram; the last one may be shorter */
	uint16_t own_port; /* after lb_udp_socket_report_ports(); else 0 */
	uint8_t tos;       /* DSCP and ECN */
};

static inline uint32_t lb_udp_message_count(const struct lb_udp_message *m)
{
	return m->bytes > m->size ? (m->bytes + m->size - 1) / m->size : 1;
}

/* Returns the datagram of <m> with the number <i>. */
struct lb_udp_message lb_udp_message_at(const struct lb_udp_message *m, uint32_t i);

/* A socket. One of AF_INET6 may serve IPv4 too. */
struct lb_udp_socket {
	int fd;
	int family;
};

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

/*
 * Is told of a message that the kernel did not take. <tag> is that of lb_udp_io_send(), and <error>
 * a positive errno. It may send <m> elsewhere.
 */
typedef void (*lb_udp_unsent_fn)(void *arg, uint64_t tag, const struct lb_udp_message *m,
				 int error);

/* Returns 0 or -ENOMEM. */
int lb_udp_io_new(struct lb_udp_io **ret, lb_udp_unsent_fn unsent, void *arg);
/* Does nothing for NULL inside. */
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
 * Queues <m> for <s>. A full queue is flushed, so <unsent> may be called. The messages of one
 * socket leave in their order.
 */
void lb_udp_io_send(struct lb_udp_io *io, struct lb_udp_socket s, const struct lb_udp_message *m,
		    uint64_t tag);

#define LB_UDP_PREFIX_MAX 52u

struct lb_udp_prefix {
	uint8_t bytes;
	uint8_t data[LB_UDP_PREFIX_MAX];
};
/*
 * Like lb_udp_io_send(), but each datagram of <m> leaves on its own, behind a copy of <prefix>.
 * <unsent> gets it without the prefix.
 */
void lb_udp_io_send_behind(struct lb_udp_io *io, struct lb_udp_socket s,
			   const struct lb_udp_prefix *prefix, const struct lb_udp_message *m,
			   uint64_t tag);
/* Sends all that is queued. Call this before a socket is closed. */
void lb_udp_io_flush(struct lb_udp_io *io);

#endif
