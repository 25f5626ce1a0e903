/* SPDX-License-Identifier: MIT */
/* One connection of this host, as routes, conntrack and the tables of flows know it. */
#ifndef LB_HOST_TUPLE_H
#define LB_HOST_TUPLE_H

#include <stdbool.h>

#include <linux/types.h>

/* The addresses and ports of a packet as it arrives: saddr and sport are the peer's. */
struct lb_tuple {
	bool ipv6;
	__be32 saddr[4], daddr[4]; /* IPv4 in [0] */
	__be16 sport, dport;
	bool transparent; /* daddr is a client's address, which this host only uses */
	bool udp;         /* only conntrack heeds this */
};

struct lb_addr;

/* The tuple of packets from <peer> to <own>. Both have the same family, and are not mapped. */
struct lb_tuple lb_tuple_between(const struct lb_addr *peer, const struct lb_addr *own);
/* Fills in the addresses and ports. False: the socket <fd> is not connected. */
bool lb_tuple_of_socket(int fd, struct lb_tuple *ret);

#endif
