/* SPDX-License-Identifier: MIT */
/*
 * How relay and sockmap keep to a pair's bandwidth budgets (limits/budget.h). No byte is dropped to
 * slow a sender down: bytes that may not move yet stay unread, so the receive window closes. For
 * carriers only. Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_THROTTLE_H
#define LB_TCP_SOCKETS_THROTTLE_H

#include <stddef.h>
#include <sys/types.h>

#include "tcp/sockets/carrier.h"

/*
 * Sets the receive windows when carrying begins or when the rates have changed. A source may have
 * as many bytes in flight as its budget allows in a quarter of a second, but at least 64 KiB.
 */
void lb_throttle_windows(struct lb_pair *p);
/* The receive window in bytes that lb_throttle_windows() sets for leg <i>. UINT32_MAX: no limit. */
uint32_t lb_throttle_window(const struct lb_pair *p, unsigned int i);

/*
 * Bytes of direction <d> that may be read now; SIZE_MAX without a limit. With 0, *peeked is 1 when
 * the direction has to wait for its budget. Otherwise it is the result of recv(2) on the source,
 * with errno.
 */
size_t lb_throttle_allowance(struct lb_pair *p, unsigned int d, ssize_t *peeked);
/* Like lb_throttle_allowance(), when <waiting> bytes (at least one) are known to be readable. */
size_t lb_throttle_allowance_for(struct lb_pair *p, unsigned int d, uint32_t waiting);
/*
 * True when a limited direction that has moved <bytes> in this callback must return to the event
 * loop. Other flows may wait for the same budget, even if much of it is left: after a pause of the
 * worker, the first flow would take the whole burst.
 */
bool lb_throttle_yields(const struct lb_pair *p, unsigned int d, uint64_t bytes);
/* Charges <bytes> that were read to the budget of direction <d>. */
void lb_throttle_charge(struct lb_pair *p, unsigned int d, size_t bytes);
/*
 * Sets the pair's timer to the moment when a waiting direction may go on. Stops it when none waits.
 */
void lb_throttle_wait(struct lb_pair *p);
/* Time until a waiting direction may go on, ms; 0: none waits. */
uint64_t lb_throttle_wait_ms(const struct lb_pair *p);

#endif
