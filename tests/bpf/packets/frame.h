/* SPDX-License-Identifier: MIT */
/*
 * Writes and reads the generator's frames. An address is a number of 32 bits: the IPv4 address, or
 * the end of an IPv6 address in 2001:2::/96.
 */
#ifndef PACKETS_FRAME_H
#define PACKETS_FRAME_H

#include <stddef.h>
#include <stdint.h>

#include <linux/if_ether.h>

#include "wire.h"

struct frame {
	uint8_t pad[2]; /* aligns the IP header */
	struct ethhdr eth;
	uint32_t ip[32];
};

/* A segment or a datagram. Its numbers are in host order. */
struct packet {
	uint32_t from, to;
	uint16_t from_port, to_port;
	uint32_t seq, ack, clock, echo; /* <clock> and <echo> are the timestamps */
	uint8_t flags;                  /* TH_* */
	bool has_payload;
	struct wire_payload payload;
	/* These are only read. */
	bool forwarded;  /* the generator wrote it, and not the load balancer's own stack */
	uint32_t digest; /* wire_digest() */
};

/* Returns the length of the frame, which begins at f->eth. */
size_t frame_write(struct frame *f, struct wire_format format, const struct wire_port *port,
		   const struct packet *p);
/* False: the frame has another format, or a wrong length. */
bool frame_read(const struct frame *f, size_t length, struct wire_format format, struct packet *p);

#endif
