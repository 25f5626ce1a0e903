/* SPDX-License-Identifier: MIT */
/*
 * Urgent data (MSG_OOB, RFC 6093): a byte of the stream that its sender has marked. It arrives at
 * the other peer at the same position, as urgent data.
 *
 * SO_OOBINLINE is set on every socket of a flow. So the byte is read and counted like any other,
 * and when a mark goes unnoticed, only the mark is lost, not the byte. recv(2) and splice(2) stop
 * in front of the mark. splice(2) never goes past it, but the next recv(2) does, without notice. So
 * SIOCATMARK asks for a mark before that recv(2), but only when there can be one:
 *
 *   - an event said EPOLLPRI, and the socket has not been read until empty since,
 *   - the socket was read since its last event, and may have received more after that, or
 *   - the peer has sent urgent data before. An event may lack EPOLLPRI for a byte that arrives at
 *     that moment, because tcp_poll() takes no lock. So only a first mark can be missed.
 *
 * When a sender marks another byte before the first one was read, the first mark is lost: the
 * kernel remembers one mark per connection. The mark does not overtake the bytes in front of it.
 *
 * For carriers only. Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_URGENT_H
#define LB_TCP_SOCKETS_URGENT_H

#include <stdbool.h>
#include <sys/types.h>

/* Sets SO_OOBINLINE on a socket that may come from an earlier daemon, which did not set it. */
void lb_urgent_keep(int fd);
/*
 * Sets *urgent when the next byte of the socket is urgent. Returns 1 when there is a byte, else the
 * result of recv(2). In that case the caller must not read: a byte that arrives now may be urgent.
 */
ssize_t lb_urgent_is_next(int fd, bool *urgent);

/*
 * Moves the urgent byte that is next on <source> to <sink>. <source> keeps the byte until <sink>
 * has taken it, so no mark has to be remembered in between. Returns 1, or the result of recv(2) on
 * <source> when the byte was announced and has not arrived. *refused: the sink did not take it, see
 * errno.
 */
ssize_t lb_urgent_move(int source, int sink, bool *refused);

#endif
