/* SPDX-License-Identifier: MIT */
/*
 * Decides who is served while the BPF programs load, which may take a second. The workers then
 * relay these clients, and know nothing yet of the flows that an earlier daemon has left.
 */
#ifndef LB_DAEMON_EARLY_H
#define LB_DAEMON_EARLY_H

#include "service/listeners.h"

/* Whether the workers of <s> may run before its parts are open, and that gains any time. */
bool lb_early_is_possible(const struct lb_service *s);
/* Call this before the workers run. */
void lb_early_prepare_workers(struct lb_service *s);
/*
 * The threads run: ejects the backends that the state file names, gives the workers the listeners
 * that need no part, and may begin the checks. 0 or -ENOMEM.
 */
int lb_early_accept(struct lb_service *s, struct lb_pending_listeners *p);

#endif
