/* SPDX-License-Identifier: MIT */
/*
 * Timeout for a connection whose backend has closed its side (timeouts.half_closed_ms). A client
 * that keeps its own side open, as a pool of HTTP connections does, would otherwise count towards
 * the backend's limit until timeouts.idle_ms, while the server has no connection at all.
 * timeouts.client_closed_ms is the same for a connection whose client has closed its side.
 *
 * The time runs only while no byte moves and none is in flight: a client that still takes what the
 * backend has sent, however slowly, is never cut off. This file serves connections of relay,
 * sockmap and TLS; tcp/table/table.c does the same for grafts.
 */
#ifndef LB_TCP_SOCKETS_HALF_CLOSE_H
#define LB_TCP_SOCKETS_HALF_CLOSE_H

#include "config/config.h"
#include "tcp/sockets/carrier.h"

/* State of the timeout for a session's pair. All zero: nothing is known yet. */
struct lb_half_close {
	/* Since when nothing has been in flight; 0: something is, or it was not checked yet. */
	uint64_t rest_ns;
	uint64_t last_ns; /* carrier->last_ns() when <rest_ns> was set */
};

#define LB_HALF_CLOSE_NEVER UINT64_MAX

/*
 * When to call lb_half_close_is_over() next, in ms of the loop's clock. LB_HALF_CLOSE_NEVER when
 * the pair is not half closed, or when <t> has no limit for that.
 */
uint64_t lb_half_close_due_ms(const struct lb_half_close *h, const struct lb_pair *p,
			      const struct lb_timeouts_config *t);
/* True when the timeout is over and the pair may be closed with a FIN. */
bool lb_half_close_is_over(struct lb_half_close *h, const struct lb_pair *p,
			   const struct lb_timeouts_config *t);

/* The idle time limit of <p> in its present state; 0: it has none. */
uint64_t lb_half_close_idle_ms(const struct lb_pair *p, const struct lb_timeouts_config *t);

#endif
