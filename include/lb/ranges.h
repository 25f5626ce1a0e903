/* SPDX-License-Identifier: MIT */
/*
 * Wide ranges of ports. The daemon binds only a range's first port. The program sk_ranges gives
 * that listener the clients of every other port that has no socket. Each configuration gets a
 * program and tables of its own. Their ranges never change.
 */
#ifndef LB_RANGES_H
#define LB_RANGES_H

#include <lb/address.h>

/* The program looks at the ranges one by one. */
#define LB_RANGES_MAX     256u
#define LB_RANGE_GAPS_MAX 65536u
/* The daemon marks its UDP sockets with this SO_RCVLOWAT, which has no effect on UDP. */
#define LB_RANGES_OWN_LOWAT 2

/* Ports are in this host's byte order. The first range that matches gets the client. */
struct lb_range {
	lb_mapped_ip addr;
	__u16 port_min, port_max;
	__u8 protocol; /* IPPROTO_TCP or IPPROTO_UDP; 0: the table ends */
	__u8 ipv6;
	__u8 any; /* 1: all addresses of the family */
	__u8 pad;
};

/*
 * The port of a backend, which no range takes. Otherwise a range would answer in place of a server
 * of this host that has stopped, to its clients and to its health checks.
 */
struct lb_range_gap {
	lb_mapped_ip addr;
	__u16 port;
	__u16 protocol;
};

#endif
