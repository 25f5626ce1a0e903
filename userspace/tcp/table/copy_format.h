/* SPDX-License-Identifier: MIT */
/*
 * What a copy (flow/copy.h) says of an entry, and its bytes. These functions know no table and no
 * clock. Any thread.
 */
#ifndef LB_TCP_TABLE_COPY_FORMAT_H
#define LB_TCP_TABLE_COPY_FORMAT_H

#include <lb/flow.h>
#include <lb/nat.h>

#include "backend/failed_tries.h"
#include "flow/copy.h"

/* A flow, without anything that holds on one host only. */
struct lb_tcp_copy {
	/*
	 * Addresses, distances, scales, MTUs, the streams, the guard of a PROXY header, and the
	 * record. <ts_clock> is the timestamp at lb_copy.taken_ns. There are no other times, no
	 * routes and no windows.
	 */
	struct lb_graft g;
	/* For a PROXY header that the program may still have to send, or to guard. */
	uint32_t isn;
	struct lb_nat_header header;
	uint64_t age_us;
	uint32_t idle_ms[2];   /* by leg: since the last data or FIN; 49 days at most */
	bool client_sent_last; /* also within one millisecond */
	bool may_hide_fin[2];  /* by leg: see lb_graft_may_hide_fin() */
	bool answered;         /* <answer_us> is valid */
	uint64_t answer_us;    /* from the connect to the backend's first byte */
	struct lb_failed_tries failed;
	char sni[256]; /* "": none */
};

/* Writes the key and the source that belong to <g>. */
void lb_tcp_copy_key(const struct lb_graft *g, struct lb_passing_key *key, lb_mapped_ip source);
/* Sets all of *ret but its id and its time. Failed tries that do not fit are only counted. */
void lb_tcp_copy_encode(const struct lb_tcp_copy *c, struct lb_copy *ret);
/* Returns 0, or -EPROTO if <copy> is invalid or of an incompatible version. */
int lb_tcp_copy_decode(const struct lb_copy *copy, struct lb_tcp_copy *ret);

#endif
