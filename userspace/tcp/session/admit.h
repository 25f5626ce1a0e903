/* SPDX-License-Identifier: MIT */
/* The admit stage: may this client have a connection at all? Worker's thread only. */
#ifndef LB_TCP_SESSION_ADMIT_H
#define LB_TCP_SESSION_ADMIT_H

#include "tcp/session/session.h"

enum lb_step lb_admit_enter(struct lb_session *s);
/*
 * The session ends: it no longer counts towards its client's connection limit. Does nothing if the
 * session was not admitted.
 */
void lb_admit_leave(struct lb_session *s);
/*
 * A reload has given <rule> a limit for the connections of its clients: counts the worker's open
 * ones, which were admitted without.
 */
void lb_admit_count_clients(struct lb_flow_env *env, const struct lb_rule *rule);

#endif
