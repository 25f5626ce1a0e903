/* SPDX-License-Identifier: MIT */
/*
 * What relay and sockmap do when one of a flow's connections was reset, or given up by TCP. They
 * reset the other connection as well, because a FIN would say that its stream is complete. But the
 * kernel still has what the failed peer sent before, and a RST discards what a socket has yet to
 * send. So the other peer first receives all of it:
 *
 *   client <--- answer --- (us) <--- answer, RST --- backend
 *          ---- request -> thrown away: the client may have to send it before it reads
 *
 * The second connection is reset when its peer has acknowledged everything, or nothing for
 * LB_PEER_RESET_STALLED_NS. A peer that goes on sending believes that its bytes arrive. It gets
 * only LB_PEER_RESET_SENDING_MS, unless the failed peer has ended its stream with a FIN.
 *
 * Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_PEER_RESET_H
#define LB_TCP_SOCKETS_PEER_RESET_H

#include <errno.h>

#include "tcp/sockets/carrier.h"

#define LB_PEER_RESET_STALLED_NS 30000000000ull
#define LB_PEER_RESET_SENDING_MS 2000u

/* Leg <i> has failed. p->error is the error of its socket, or 0 when that was not read yet. */
void lb_peer_reset_begin(struct lb_pair *p, unsigned int i);
/*
 * To be called after each event-loop iteration. <delivered>: the other leg's socket has taken all
 * that came from the failed one. True when the pair has ended. Otherwise p->poll runs, and also
 * covers the time that lb_throttle_wait() would wait for.
 */
bool lb_peer_reset_ends(struct lb_pair *p, bool delivered);
/* Whether the peer of <leg> still sends, although its window has been closed for <stalled_ns>. */
bool lb_peer_reset_only_sends(const struct lb_leg *leg, uint64_t stalled_ns);

/*
 * Corrects the <error> of a plain socket that has been read to its end. EPIPE should mean that a
 * FIN came before the reset. But a splice(2) that has sent some bytes swallows ECONNRESET
 * (splice_to_socket), and the next write fails with EPIPE too.
 */
int lb_peer_reset_true_error(const struct lb_leg *leg, int error);

/* Direction <d> comes from the leg that failed. */
static inline bool lb_peer_reset_is_source(const struct lb_pair *p, unsigned int d)
{
	return p->reset.on && p->reset.leg == d;
}

/* Direction <d> leads to the leg that failed: its bytes are thrown away. */
static inline bool lb_peer_reset_is_sink(const struct lb_pair *p, unsigned int d)
{
	return p->reset.on && p->reset.leg != d;
}

/*
 * Whether a recv(2) that returned 0 in direction <d> means that a reset has cut the stream off. A
 * socket reports its error once; after that recv(2) returns 0, as at the end of a stream. It is the
 * end when a FIN came before the reset: the error is EPIPE then (tcp_reset), or has not been
 * reported yet (tcp_recvmsg).
 */
static inline bool lb_peer_reset_cuts(const struct lb_pair *p, unsigned int d)
{
	return lb_peer_reset_is_source(p, d) && p->error && p->error != EPIPE;
}

#endif
