/* SPDX-License-Identifier: MIT */
/*
 * Finds out whether a backend refuses everybody, or only some clients. With `source: client` its
 * firewall sees their addresses, and may ban any number of them. So their failed connects are
 * followed by a handshake from this host's own address, which the backend's program does not see.
 *
 * The loop's thread only.
 */
#ifndef LB_FAILOVER_CONFIRM_H
#define LB_FAILOVER_CONFIRM_H

#include "backend/pool.h"
#include "loop/loop.h"

struct lb_confirmation;

/*
 * Begins the handshake with <b>. <done> tells whether the backend has <failed> it. It is
 * called later, and must call lb_confirmation_free(). The result is in the list <all> until
 * then. Returns NULL without memory.
 */
struct lb_confirmation *lb_confirmation_new(struct lb_list *all, struct lb_loop *loop,
					    const struct lb_backend *b,
					    void (*done)(void *arg, bool failed), void *arg);
/* No callback comes any more. Does nothing for NULL inside. */
void lb_confirmation_free(struct lb_confirmation **pc);
/* Frees those that are still under way. The loop must not run any more. */
void lb_confirmations_fini(struct lb_list *all);

#endif
