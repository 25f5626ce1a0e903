/* SPDX-License-Identifier: MIT */
/*
 * Sends datagrams with sendmmsg(2) and UDP_SEGMENT. This file knows no flow and has no state, so
 * any thread may use it.
 */
#ifndef LB_UDP_SEND_H
#define LB_UDP_SEND_H

#include <stdint.h>

#include "base/addr.h"

/* Most parcels that one call sends. */
#define LB_UDP_SEND_MAX 64u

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

#define LB_UDP_PREFIX_MAX 52u

struct lb_udp_prefix {
	uint8_t bytes;
	uint8_t data[LB_UDP_PREFIX_MAX];
};

/* A message that waits to be sent. */
struct lb_udp_parcel {
	struct lb_udp_socket socket;
	struct lb_udp_message message;
	uint32_t *parcels; /* atomic: keeps <socket> open by counting its queued parcels; or NULL */
	uint64_t tag;      /* for the callbacks of struct lb_udp_sender */
	int error;         /* a positive errno; <message> is then what has not left */
	bool singly;       /* its datagrams must leave without UDP_SEGMENT */
	struct lb_udp_prefix prefix;
};

/* The code that makes the parcels. */
struct lb_udp_sender {
	/* Sees parcels just before they leave. May be NULL. */
	void (*before)(void *arg, const struct lb_udp_parcel *all, uint32_t count);
	/* Is told of a message that the kernel did not take. It may send <m> elsewhere. */
	void (*unsent)(void *arg, uint64_t tag, const struct lb_udp_message *m, int error);
	void *arg;
};

/* Sends <count> parcels, and sets their <error>. Those of one socket leave in their order. */
void lb_udp_send_all(const struct lb_udp_sender *sender, struct lb_udp_parcel *all, uint32_t count);

#endif
