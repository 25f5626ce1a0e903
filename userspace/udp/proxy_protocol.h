/* SPDX-License-Identifier: MIT */
/*
 * `proxy_protocol: v2` for UDP: a header precedes each datagram to the backend. Answers have none.
 * Only the sockets add it, and the counters leave it out.
 */
#ifndef LB_UDP_PROXY_PROTOCOL_H
#define LB_UDP_PROXY_PROTOCOL_H

#include <lb/udp.h>

#include "udp/io.h"

/* Returns the header for the datagrams of <f>. */
struct lb_udp_prefix lb_udp_proxy_header(const struct lb_udp_flow *f);
/*
 * Reduces a datagram of <f> that ICMP quotes to what the client has sent. False: it lacks the
 * header that it should have.
 */
bool lb_udp_proxy_strip(const struct lb_udp_flow *f, struct lb_udp_message *quoted);

#endif
