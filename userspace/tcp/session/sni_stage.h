/* SPDX-License-Identifier: MIT */
/*
 * This stage peeks at a TLS client's ClientHello and selects the rule's `sni` route for it. It
 * takes nothing out of the socket: the carrier finds the whole stream there. Worker's thread only.
 */
#ifndef LB_TCP_SESSION_SNI_STAGE_H
#define LB_TCP_SESSION_SNI_STAGE_H

#include "tcp/session/session.h"

enum lb_step lb_sni_enter(struct lb_session *s);
enum lb_step lb_sni_event(struct lb_session *s, unsigned int leg, uint32_t events);
enum lb_step lb_sni_timeout(struct lb_session *s);

/* The session ends: its route no longer counts it. */
void lb_sni_leave(struct lb_session *s);

#endif
