/* SPDX-License-Identifier: MIT */
/*
 * Finds the TCP ports of this host whose packets have to pass netfilter's chain OUTPUT. A packet
 * that a BPF program hands to a peer on this host begins in PREROUTING. The firewall may drop it,
 * and accept that of a socket, in two cases:
 *  - A rule sets a conntrack zone or NOTRACK, and another one needs conntrack. On lo only the rules
 *    of OUTPUT count for a socket's packet, and only those of PREROUTING for the program's.
 *  - A rule marks outgoing packets, and another one looks at the marks of incoming packets.
 *
 * Of a rule's conditions, only the protocol, the interface and a single port are understood. All
 * others count as true. Needs CAP_NET_ADMIN.
 */
#ifndef LB_HOST_LOOPBACK_H
#define LB_HOST_LOOPBACK_H

#include <pthread.h>

#include "host/firewall.h"

/* All zero is a valid start, with <lock> initialised. */
struct lb_loopback {
	pthread_mutex_t lock; /* protects <ports> */
	struct lb_port_set ports;
	uint64_t read_ms;
	struct lb_firewall firewall;
};

/*
 * Reads the rules again if nftables has <changed>, and otherwise once a second. True: the ports
 * have changed. One thread at a time, and no worker.
 */
bool lb_loopback_follow(struct lb_loopback *l, bool changed, uint64_t now_ms);
/* Whether connections from or to <port> need OUTPUT; 0: those of any port. Any thread. */
bool lb_loopback_needs_output(struct lb_loopback *l, uint16_t port);

#endif
