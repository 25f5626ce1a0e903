/* SPDX-License-Identifier: MIT */
/*
 * Rules with `listen_via`. Their sockets are bound elsewhere (userspace/base/hidden.h), and the
 * program sk_via gives them the clients of the addresses at which the rules listen.
 */
#ifndef LB_VIA_H
#define LB_VIA_H

#include <lb/address.h>

/* During a reload, the table has the addresses of two configurations. */
#define LB_VIA_MAX 16384u

struct lb_via_key {
	lb_mapped_ip addr;
	lb_port port;
	__u16 protocol; /* IPPROTO_TCP or IPPROTO_UDP */
};

#endif
