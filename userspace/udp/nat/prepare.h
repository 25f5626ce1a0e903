/* SPDX-License-Identifier: MIT */
/*
 * Decides which rules have a stock of prepared flows (lb/udp_stock.h), and keeps the stocks filled.
 *
 * A prepared flow does not pass OUTPUT towards its backend. So it needs a lease, as on TCP's path
 * `nat`: the daemon's own socket has just sent from that source to that backend. Conntrack would
 * not know the flow either, so no rule has a stock while conntrack is in use.
 *
 * Only the home has stocks (shard.h), so it gets the new clients of a rule that wants one.
 */
#ifndef LB_UDP_NAT_PREPARE_H
#define LB_UDP_NAT_PREPARE_H

#include <lb/udp_stock.h>

#include "udp/internal.h"

/* Whether the rule of <l> should have a stock now. Any shard. */
bool lb_udp_wants_stock(const struct lb_udp *u, struct lb_udp_listener *l);

/* Any shard's thread. */
static inline bool lb_udp_has_stocks(const struct lb_udp *u)
{
	return __atomic_load_n(&u->stockers_end, __ATOMIC_RELAXED);
}

/* The daemon has begun the flow <e>. Returns why the kernel has not. */
enum lb_why lb_udp_note_begun(struct lb_udp_entry *e);
/* A socket sends a question of <e> to its backend, and this host will not translate it. */
void lb_udp_grant_lease(const struct lb_udp_entry *e);
/* A datagram of <e> has not reached its backend. */
void lb_udp_revoke_lease(const struct lb_udp_entry *e);
/* Takes the next turn of <rule> for the daemon. Returns lb_select_ask.selected. */
uint64_t lb_udp_take_turn(struct lb_udp *u, const struct lb_rule *rule);

/* Keeps the kernel from beginning a flow with <key>. Returns the lock; NULL: none is needed. */
uint32_t *lb_udp_lock_client(struct lb_udp *u, const struct lb_udp_key *key);
/* Does nothing for NULL inside. */
void lb_udp_unlock_client(uint32_t **lock);

/* Counts the flows that the kernel has begun. */
void lb_udp_collect(struct lb_udp *u);
/* Backends have changed: replaces the turns that are out of date, in the next iteration. */
void lb_udp_refill(struct lb_udp *u);
/* Linux counts what the witness takes from <l> as dropped. This adds it to l->overflows. */
void lb_udp_discount_stamps(struct lb_udp_listener *l);
/* A flow needs an entry or a port: frees all that are prepared. Returns whether there were any. */
bool lb_udp_withdraw(struct lb_udp *u);
/* Ends all stocks, because rules or listeners change. The daemon's next flows begin new ones. */
void lb_udp_close_stocks(struct lb_udp *u);

#endif
