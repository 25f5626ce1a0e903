/* SPDX-License-Identifier: MIT */
/*
 * UDP rules with a wide range of ports (lb/ranges.h). The listener at the first port receives for
 * all of them, but an answer must leave from a socket with the port that the client used.
 *
 * So a port gets an *outlet* while a backend answers there: a socket that only sends. It holds no
 * datagram, so it can be closed at any time, and two daemons can each have one. It also keeps the
 * kernel from lending the port of a call to another program. Where the port is one of our local
 * ports (ports.h), that socket receives and sends for the range.
 */
#ifndef LB_UDP_RANGE_H
#define LB_UDP_RANGE_H

#include "udp/internal.h"

/* Returns 0 or -ENOMEM. */
int lb_udp_ranges_new(struct lb_udp *u);
void lb_udp_ranges_free(struct lb_udp *u);
/* Lists the ranges again, after listeners or their rules have changed. In a barrier. */
void lb_udp_ranges_follow(struct lb_udp *u);
/* Takes the range of <l>, if it has one, off that list. */
void lb_udp_range_forget(const struct lb_udp_listener *l);
/* Returns the listener whose wide range has <own>; NULL: there is none. */
struct lb_udp_listener *lb_udp_range_at(const struct lb_udp *u, const struct lb_addr *own);

/* Whether <l> gets the datagrams to <own> by its range, and not by its socket's address. */
static inline bool lb_udp_is_by_range(const struct lb_udp_listener *l, const struct lb_addr *own)
{
	return l && lb_addr_port(&l->addr) != lb_addr_port(own);
}

/* Whether the client of <e> sends to a port that has no listener of its own. */
bool lb_udp_is_in_range(const struct lb_udp_entry *e);
/*
 * Gives <p> a socket that sends from <own>. If it sets p->parcels, it has added one to that count,
 * which the caller must take away. False: another program has the port. The home only.
 */
bool lb_udp_range_socket(struct lb_udp *u, const struct lb_addr *own, struct lb_udp_parcel *p);
/* Keeps an outlet open for the open flow <e>, if it needs one. Call this each second. */
void lb_udp_range_keep(const struct lb_udp_entry *e);
/* Closes the outlets with <port>, so that another socket can be bound to it. */
void lb_udp_range_yield(struct lb_udp *u, uint16_t port);
void lb_udp_range_close_outlets(struct lb_udp *u);
/* Lets the next daemon bind the ports of the outlets, or ends that. */
void lb_udp_range_offer_outlets(struct lb_udp *u, bool on);
bool lb_udp_range_has_outlet(const struct lb_udp *u, const struct lb_addr *own);

/* A flow with <key> towards its backend has given up its local port. */
void lb_udp_range_note_end(struct lb_udp *u, const struct lb_udp_key *key);
/* Whether a datagram with <key> is a backend's answer to such a flow, or to a closed socket. */
bool lb_udp_range_is_late(struct lb_udp *u, const struct lb_udp_key *key);

#endif
