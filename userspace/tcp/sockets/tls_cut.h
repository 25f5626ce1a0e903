/* SPDX-License-Identifier: MIT */
/*
 * The last phase of a pair on the TLS relay after one leg is over: its stream was cut off, or its
 * peer has sent everything and closed the connection. The other peer first receives all that was
 * read from that leg, because a RST would discard what its socket has yet to send. What the other
 * peer sends meanwhile is read and thrown away: many programs read on only when their own bytes
 * were taken. It has as much time as peer_reset.h says.
 */
#ifndef LB_TCP_SOCKETS_TLS_CUT_H
#define LB_TCP_SOCKETS_TLS_CUT_H

#include "tcp/sockets/carrier.h"

/*
 * Leg <d> is over, and all that was read from it has been written. The pair will end with <reason>,
 * and with a FIN if <clean>. If the other leg was over before, its reason stays.
 */
void lb_tls_cut_begin(struct lb_pair *p, unsigned int d, enum lb_reason reason, bool clean);
/*
 * Like lb_tls_cut_begin(), for a leg whose stream was cut off. <truncated>: it ended without
 * close_notify. Otherwise it failed as pair->error and pair->detail say.
 */
void lb_tls_cut_failed(struct lb_pair *p, unsigned int d, bool truncated);
/* Like lb_tls_cut_begin(), for a leg whose stream had ended and whose connection is now lost. */
void lb_tls_cut_gone(struct lb_pair *p, unsigned int d);
/*
 * The connection of leg <d> is lost, and the other leg refuses the bytes that are left of it. True
 * when the pair has ended, because the other peer only sends. A silent one is waited for: the
 * stream may be whole.
 */
bool lb_tls_cut_gives_up(struct lb_pair *p, unsigned int d);
/* Handles the pair's events in place of carrier->event() while lb_tls_cut_is_on(). */
void lb_tls_cut_event(struct lb_pair *p, unsigned int leg, uint32_t events);
/* Reads and discards a limited part of what leg <i> has sent. True when there may be more. */
bool lb_tls_cut_discard(struct lb_pair *p, unsigned int i);

static inline bool lb_tls_cut_is_on(const struct lb_pair *p)
{
	return p->dir[0].tls.cut || p->dir[1].tls.cut;
}

#endif
