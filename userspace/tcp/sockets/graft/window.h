/* SPDX-License-Identifier: MIT */
/*
 * Finds a moment at which SPLIT costs neither peer a packet or a timer. In each direction (see
 * flight.h):
 *
 *  W1  Our socket has sent all that relay has written, and little is unread: forwarded packets
 *      overtake those bytes. No packet is known to be missing: what our socket holds behind a gap
 *      would be lost, although the sender has its SACK.
 *  W2  The receiver's window takes the lag, so SPLIT ends whether the receiver reads or not.
 *  W3  That window also takes what the sender was promised, or the receiver would drop the rest. A
 *      silent sender keeps its promise: it ignores a smaller window unless the packet's numbers are
 *      new (tcp_may_update_window). A forged higher number would make it ignore later windows.
 *  W4  The lag is less than a window that the sender has seen. The sender drops an acknowledgement
 *      that is older than that, with all data in the packet (RFC 5961, 5.2; tcp_ack).
 *  W5  The backend has our PROXY header. Until then a client could send its own in that place.
 *
 * While the receiver keeps up, such moments come by themselves, and relay runs at full speed. A
 * slower receiver causes a backlog. The sender's window is then closed until the receiver has taken
 * the backlog, so the receiver never waits for data.
 *
 * Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_GRAFT_WINDOW_H
#define LB_TCP_SOCKETS_GRAFT_WINDOW_H

#include <stddef.h>

#include "tcp/sockets/graft/flight.h"

enum lb_graft_moment {
	LB_GRAFT_NOW,
	LB_GRAFT_COMING,   /* ask again at the next event; a timer runs */
	LB_GRAFT_STUCK,    /* a backlog does not drain */
	LB_GRAFT_PROMISED, /* a sender has yet to use up a promise, and sends little */
};
/* PASS has begun. Keeps the promises of a flow small that is to be grafted at its start. */
void lb_graft_window_begin(struct lb_pair *p);
/* Whether SPLIT may begin. If not, works towards that until lb_graft_window_restore(). */
enum lb_graft_moment lb_graft_window_prepare(struct lb_pair *p, const struct lb_graft_flight f[2]);
/* After LB_GRAFT_PROMISED: whether so much has been sent since that the promise may be used up. */
bool lb_graft_window_is_used(const struct lb_pair *p);
/* After LB_GRAFT_NOW: how many more bytes of direction <d> may arrive before SPLIT begins. */
uint32_t lb_graft_window_spare(const struct lb_pair *p, unsigned int d,
			       const struct lb_graft_flight *f);
/* A window that leg <i>'s peer has certainly seen from our socket. */
uint32_t lb_graft_window_seen(const struct lb_pair *p, unsigned int i);
/* In SPLIT, before late bytes of direction <d> are read: promises the sender <bytes> at most. */
void lb_graft_window_promise(struct lb_pair *p, unsigned int d, uint32_t bytes);
/*
 * Restores the windows, and lets relay read freely again. Relay runs once more for bytes that
 * arrived meanwhile, because they have made their event already.
 */
void lb_graft_window_restore(struct lb_pair *p);

/* Bytes of direction <d> that relay may read now. 0: it has to wait; SIZE_MAX: no limit. */
size_t lb_graft_window_allowance(struct lb_pair *p, unsigned int d);

#endif
