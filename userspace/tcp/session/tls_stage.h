/* SPDX-License-Identifier: MIT */
/*
 * Two stages: the TLS handshake with a client (tls), before a backend is asked for, and the one
 * with its backend (backend_tls). Worker's thread only.
 */
#ifndef LB_TCP_SESSION_TLS_STAGE_H
#define LB_TCP_SESSION_TLS_STAGE_H

#include "tcp/session/session.h"

/* Whether the session speaks TLS on either leg, or will do so. */
bool lb_tls_stage_is_used(const struct lb_session *s);

enum lb_step lb_tls_in_enter(struct lb_session *s);
enum lb_step lb_tls_in_event(struct lb_session *s, unsigned int leg, uint32_t events);
enum lb_step lb_tls_in_timeout(struct lb_session *s);

enum lb_step lb_tls_out_enter(struct lb_session *s);
enum lb_step lb_tls_out_event(struct lb_session *s, unsigned int leg, uint32_t events);
enum lb_step lb_tls_out_timeout(struct lb_session *s);

/*
 * Whether <leg> speaks TLS and has received bytes that were not read yet. When a client has closed
 * its connection, these may be all that it wanted to say.
 */
bool lb_tls_stage_has_unread(const struct lb_leg *leg);

/* The session ends: frees the TLS state of both legs, and leaves the row of waiting handshakes. */
void lb_tls_stage_exit(struct lb_session *s);

#endif
