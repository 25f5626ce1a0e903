/* SPDX-License-Identifier: MIT */
/*
 * Finds stalled flows: data to their backend was retransmitted several times and is still not
 * acknowledged. Each flow counts once against its backend (passive_health).
 */
#ifndef LB_TCP_SESSION_STALLED_H
#define LB_TCP_SESSION_STALLED_H

#include "tcp/session/session.h"

/* Time between two calls of lb_stalled_check(), ms. */
#define LB_STALLED_LOOK_MS 250u

/* Checks some of the worker's flows; the next call continues with the others. Worker's thread. */
void lb_stalled_check(struct lb_flow_env *env);

#endif
