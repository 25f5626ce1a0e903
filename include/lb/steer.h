/* SPDX-License-Identifier: MIT */
/*
 * Steering, for `source: client`. A socket of the daemon that connects from its client's address
 * (IP_TRANSPARENT) never gets an answer by itself: the answers are addressed to the client, so this
 * host routes them on or drops them. The programs of tc_steer take them to the local stack, with no
 * firewall rule, mark or route:
 *
 *	TC ingress	A packet for such a socket is sent to lo. It gets the route of the loopback
 *			address on the way, so the stack does not look for another one.
 *	TC egress	The same for packets of this host itself: ICMP errors, and the answers of a
 *			local backend.
 *
 * They are TC filters behind tc_graft, and see what that program lets go up. They are attached only
 * where a configuration asks for the client's address.
 *
 * A packet for a socket that has ended is answered with a reset. It must not reach the client: it
 * may carry what a rule with `tls` would have encrypted. A flow without sockets becomes known by
 * the reset that ends it, which its backend may miss.
 *
 * The socket of a UDP port serves many addresses, so the daemon lists each flow in lb_steer_udp.
 * Only the first fragment of a datagram has ports. The others follow it. If they come before it,
 * they are steered where a flow has had their two addresses.
 *
 * A UDP flow usually shows its backend the client's port, although its socket has another. The
 * programs translate between the two by lb_steer_ports: at egress after netfilter, and at ingress
 * before it. So the client's port is never bound, and no program that has it gets an answer.
 */
#ifndef LB_STEER_H
#define LB_STEER_H

#include <linux/types.h>

#include <lb/address.h>

/* Number of connections that are remembered. The least recently used ones are forgotten. */
#define LB_STEER_KNOWN_MAX 65536u
/* A later SYN-ACK cannot answer our SYN. Linux repeats one for 31 seconds. */
#define LB_STEER_SYN_ACK_NS 64000000000ull

/* Most UDP flows. The map takes memory only for those that exist. */
#define LB_STEER_UDP_MAX (1u << 22)
/* Fragmented datagrams and pairs of addresses that are remembered. */
#define LB_STEER_FRAGMENTS_MAX 8192u

/* Values of skb->tc_index for packets on their way over lo. Other programs leave them alone. */
#define LB_STEER_TURNED    0x4c36u /* it was about to leave this host */
#define LB_STEER_DELIVERED 0x4c37u /* it has the route to the local stack */

/* The value for a reset to a backend, of a flow that has a client's address and no socket. */
#define LB_STEER_ENDING 0x4c38u
/* The value for a datagram that has got its client's port. It may pass further interfaces. */
#define LB_STEER_TRANSLATED 0x4c3bu

/* False for "this network" and link-local addresses (RFC 6890): no backend can answer them. */
static inline bool lb_steer_may_keep_ipv4(lb_ipv4 client)
{
	__u32 number = LB_BE32(client);

	return number >> 24 != 0 && number >> 16 != 0xa9fe;
}

static inline int lb_steer_has_taken(__u32 tc_index)
{
	return (tc_index | 1) == LB_STEER_DELIVERED;
}

/* A connection to a backend, as its answers show it: the key of lb_steer_known. */
struct lb_steer_key {
	lb_mapped_ip backend, client;
	lb_port backend_port, port;
};

/* The key of lb_steer_udp, which is a trie. It has the port of the flow's socket. */
struct lb_steer_udp_key {
	__u32 bits; /* LB_STEER_KEY_BITS */
	struct lb_steer_key key;
};
#define LB_STEER_KEY_BITS (8 * sizeof(struct lb_steer_key))

/* The values of lb_steer_udp. */
enum lb_steer_udp_kind {
	LB_STEER_UDP_PLAIN = 1,
	LB_STEER_UDP_TRANSLATED, /* the flow has two entries in lb_steer_ports */
};

enum lb_steer_way { LB_STEER_TO_SOCKET, LB_STEER_TO_BACKEND };

/* The key of lb_steer_ports, which is a trie. It has the port that the value replaces. */
struct lb_steer_port_key {
	struct lb_steer_udp_key flow; /* with LB_STEER_PORT_KEY_BITS */
	__u32 way;                    /* enum lb_steer_way */
};
#define LB_STEER_PORT_KEY_BITS (LB_STEER_KEY_BITS + 32)

/* The one element of lb_steer_state. */
struct lb_steer_state {
	__u64 used_ns; /* CLOCK_MONOTONIC_COARSE of the last packet that was steered or reset */
	/* The local ports of such sockets and flows, also of earlier daemons. 0: not set yet. */
	__u16 port_min, port_max;
	__u16 udp_port_min, udp_port_max; /* the same for UDP */
};

_Static_assert(sizeof(struct lb_steer_key) == 36, "no holes");
_Static_assert(sizeof(struct lb_steer_port_key) == 44, "no holes");
_Static_assert(sizeof(struct lb_steer_state) == 16, "no holes");

#endif
