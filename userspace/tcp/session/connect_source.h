/* SPDX-License-Identifier: MIT */
/*
 * What `source: client` adds to a session's tries: the choice of its address
 * (backend/source/origin.h), and the question why a backend does not answer that address
 * (backend/source/way_back.h). That question shares the timer of a try, so this file keeps the time
 * of all tries. connect.c calls these functions. The worker's thread only.
 */
#ifndef LB_TCP_SESSION_CONNECT_SOURCE_H
#define LB_TCP_SESSION_CONNECT_SOURCE_H

#include "tcp/session/session.h"

/* Finds out where the client comes from, if a backend of lb_session.served_by keeps addresses. */
void lb_connect_source_enter(struct lb_session *s);
/* Sets s->from_client for a try at s->backend. False: no address can be used for that backend. */
bool lb_connect_source_choose(struct lb_session *s);
/* Starts the session's timer for a try that may take <ms>. */
void lb_connect_source_wait(struct lb_session *s, uint64_t ms);
/* The same for a try that has had <waited_ms> on the path `nat`: see TIMEOUTS in lb/nat.h. */
void lb_connect_source_resume(struct lb_session *s, uint64_t waited_ms);

enum lb_silence {
	LB_SILENCE_GOES_ON,     /* the timer runs again */
	LB_SILENCE_TIMEOUT,     /* the backend has failed */
	LB_SILENCE_UNEXPLAINED, /* the time is over, but the backend answers our own address */
	LB_SILENCE_BACKEND,     /* the backend has no way back */
	LB_SILENCE_CLIENT,      /* it has none to this client */
};

/* That timer has fired. */
enum lb_silence lb_connect_source_timeout(struct lb_session *s);
/* The try has succeeded, at s->connected_ns. */
void lb_connect_source_connected(struct lb_session *s);

#endif
