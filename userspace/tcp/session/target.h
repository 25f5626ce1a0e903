/* SPDX-License-Identifier: MIT */
/* Where a session's client has connected to, and where the session connects to. */
#ifndef LB_TCP_SESSION_TARGET_H
#define LB_TCP_SESSION_TARGET_H

#include "tcp/session/session.h"

/* Sets s->local from <fd>, the client's connection. */
void lb_session_locate(struct lb_session *s, int fd);
/* The address of s->backend, if any. One without a port has the port that the client used. */
struct lb_addr lb_session_target(const struct lb_session *s);
/*
 * Finds the port for s->backend, if that has none. As in HAProxy, a PROXY header tells the port.
 * Returns false, with s->reason, if the session must not connect there.
 */
bool lb_session_aim(struct lb_session *s);
/* Whether a failure of the current try is final, and no fault of s->backend (config/portless.h). */
bool lb_session_port_may_be_closed(const struct lb_session *s);

#endif
