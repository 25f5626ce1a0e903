/* SPDX-License-Identifier: MIT */
/*
 * The format of a copy of the kind LB_COPY_UDP (flow/copy.h). The client's addresses and our source
 * are in struct lb_copy itself. These functions are pure.
 *
 *	1 byte     the format: 1. It changes only if older versions must refuse the copy
 *	1          flags; unknown ones are ignored
 *	4 each     stamp, writer, rule, backend_hash
 *	2 each     our port towards the backend, and the backend's port
 *	4 or 16    the backend's address, in the family of the source
 *	numbers    age_us, first_answer_us, and for each leg the five of struct lb_udp_record_leg
 *
 * All is big-endian. A number has 7 bits in each byte, and the high bit says that a byte follows.
 * A copy of an IPv4 flow has about 55 bytes.
 */
#ifndef LB_UDP_COPY_RECORD_H
#define LB_UDP_COPY_RECORD_H

#include <lb/udp.h>

#include "flow/copy.h"

/* The limits of a record's numbers. Sums of a few of them do not overflow, even as nanoseconds. */
#define LB_UDP_RECORD_US_MAX    (1ull << 51) /* 71 years */
#define LB_UDP_RECORD_COUNT_MAX (1ull << 61)

/* What has come from one peer. */
struct lb_udp_traffic {
	uint64_t bytes, datagrams;
};

struct lb_udp_record_leg {
	uint64_t silent_us; /* since its last datagram */
	struct lb_udp_traffic all;
	struct lb_udp_traffic known; /* the part of <all> that the writer has from other daemons */
};

struct lb_udp_record {
	struct lb_udp_key key[2];           /* by leg, without a variant */
	uint32_t stamp, rule, backend_hash; /* as in struct lb_udp_flow */
	uint32_t writer;                    /* tells one daemon from all others */
	bool is_answered; /* otherwise <first_answer_us> and the backend's <silent_us> are 0 */
	bool was_prepared;
	bool is_helped; /* a conntrack helper reads the client's side */
	uint64_t age_us;
	uint64_t first_answer_us; /* from the flow's beginning */
	struct lb_udp_record_leg leg[2];
};

/* The key of a flow for other nodes. <client> is that of its leg 0. */
struct lb_passing_key lb_udp_record_key(const struct lb_udp_key *client);
/* The reverse. */
struct lb_udp_key lb_udp_record_client(const struct lb_passing_key *key);
/* The id of the copies of a flow. */
uint64_t lb_udp_record_id(const struct lb_udp_key *client, uint32_t stamp);

/* Fills in all of *ret but <taken_ns>. */
void lb_udp_record_write(const struct lb_udp_record *r, struct lb_copy *ret);
/* Returns 0, or -EPROTO if no daemon that we understand can have written <copy>. */
int lb_udp_record_read(const struct lb_copy *copy, struct lb_udp_record *ret);

#endif
