/* SPDX-License-Identifier: MIT */
/* The daemon's part of the sockmap carrier. Worker's thread only. */
#ifndef LB_TCP_SOCKETS_SOCKMAP_SOCKMAP_H
#define LB_TCP_SOCKETS_SOCKMAP_SOCKMAP_H

#include <stdint.h>

#include "tcp/sockets/carrier.h"

/*
 * The worker's ring buffer has become readable: takes care of every gate that has changed to USER.
 */
void lb_sockmap_ring_event(struct lb_carrier_env *env);

/* --- for exit.c and memory.c ----------------------------------------------------------------- */

/* The gate of direction <d>. The verdict program writes it under the source socket's lock. */
static inline struct lb_gate *lb_sockmap_gate(const struct lb_pair *p, unsigned int d)
{
	return lb_sockmap_tables_gate(p->env->sockmap, p->sockmap.index + d);
}

/* False for leg 1 when the kernel refused its socket. The daemon then carries both directions. */
static inline bool lb_sockmap_is_in_map(const struct lb_pair *p, unsigned int i)
{
	return !(p->sockmap.client_only && i == LB_LEG_BACKEND);
}

/* Reads a counter of a gate that the verdict program writes. */
static inline uint64_t lb_sockmap_load(const __u64 *v)
{
	return __atomic_load_n(v, __ATOMIC_ACQUIRE);
}

/*
 * True when all bytes that were handed to the sink of direction <d>, by the verdict program and by
 * the daemon, are in its socket's send queue, and none is left in the psock's queue (S1 in
 * sockmap.c). For a direction whose source has ended this also tells whether the sink may be closed
 * (S4).
 */
bool lb_sockmap_is_drained(struct lb_pair *p, unsigned int d);
/*
 * Bytes of direction <d> that the verdict program has handed to userspace and the daemon has not
 * read yet. The source must be in the map.
 */
uint64_t lb_sockmap_unread(const struct lb_pair *p, unsigned int d);
/*
 * Reads bytes of direction <d> that were handed to userspace, and holds them whether the sink takes
 * them or not. Goes on as long as less than <most> bytes are held and more than <rest> are unread.
 * 0 or -errno; p->error is set unless it is -ENOMEM.
 */
int lb_sockmap_take_in(struct lb_pair *p, unsigned int d, uint32_t most, uint32_t rest);

#endif
