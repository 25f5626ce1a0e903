/* SPDX-License-Identifier: MIT */
/*
 * same_host_bypass: what one process of this host writes into a connection goes straight into the
 * receive queue of the other process. bpf/same_host.bpf.c picks the sockets and
 * bpf/same_host_msg.bpf.c moves the bytes. The daemon lists the endpoints whose connections take
 * part.
 *
 * Addresses are IPv6 in network byte order, IPv4 as ::ffff:a.b.c.d, so a dual-stack socket and its
 * IPv4 peer find each other. Ports are in host byte order.
 */
#ifndef LB_SAME_HOST_H
#define LB_SAME_HOST_H

#include <linux/types.h>

#include <lb/address.h>

/*
 * A connection as one of its sockets sees it. For the peer's socket, local and remote are swapped.
 */
struct lb_same_host_tuple {
	lb_mapped_ip local_addr;
	lb_mapped_ip remote_addr;
	__u32 local_port;
	__u32 remote_port;
};

/* A listener or a backend. :: and ::ffff:0.0.0.0 mean every address of their family. */
struct lb_same_host_endpoint {
	lb_mapped_ip addr;
	__u32 port;
};

/* The values of lb_same_scope. */
#define LB_SAME_HOST_WATCH 0u
#define LB_SAME_HOST_SPARE 1u /* the endpoint for every address does not hold for this one */

/*
 * Most messages that are redirected to a receiver before it has read everything. The kernel charges
 * a receiver for payload alone, not for the kilobyte that the smallest message takes.
 */
#define LB_SAME_HOST_RUN_MAX 1024u

enum lb_same_host_counter {
#define LB_SAME_HOST_COUNTER(symbol, word, help) LB_SAME_HOST_##symbol,
#include <lb/same_host_counters.def>
#undef LB_SAME_HOST_COUNTER
	LB_SAME_HOST_MAX_
};

_Static_assert(sizeof(struct lb_same_host_tuple) == 40, "a hash key has no hidden padding");
_Static_assert(sizeof(struct lb_same_host_endpoint) == 20, "a hash key has no hidden padding");

#endif
