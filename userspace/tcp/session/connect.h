/* SPDX-License-Identifier: MIT */
/* The connect stage: one backend after the other until one answers. Worker's thread only. */
#ifndef LB_TCP_SESSION_CONNECT_H
#define LB_TCP_SESSION_CONNECT_H

#include "tcp/session/session.h"

enum lb_step lb_connect_enter(struct lb_session *s);
enum lb_step lb_connect_event(struct lb_session *s, unsigned int leg, uint32_t events);
enum lb_step lb_connect_timeout(struct lb_session *s);
/* The session was connected, but its backend is not usable: tries the next backend. */
enum lb_step lb_connect_retry(struct lb_session *s);
/* The session's wait in the queue is over: connects it if it was given a backend, or closes it. */
enum lb_step lb_connect_granted(struct lb_session *s);
/* The backend has accepted the session, also its TLS. A sticky client stays there. */
void lb_connect_served(struct lb_session *s);
/* The session ends: takes it out of the queue, and gives up a sticky client's move. */
void lb_connect_exit(struct lb_session *s);

#endif
