/* SPDX-License-Identifier: MIT */
/*
 * Two stages select a client's route, if its rule has `sni` or `routes`. The first one comes before
 * the TLS handshake. It only peeks: the handshake or the carrier finds the whole stream in the
 * socket. The second one comes after the handshake, for routes that ask about decrypted data.
 * Worker's thread only.
 */
#ifndef LB_TCP_SESSION_ROUTE_STAGE_H
#define LB_TCP_SESSION_ROUTE_STAGE_H

#include "tcp/session/session.h"

enum lb_step lb_route_enter(struct lb_session *s);
enum lb_step lb_route_event(struct lb_session *s, unsigned int leg, uint32_t events);
enum lb_step lb_route_timeout(struct lb_session *s);

enum lb_step lb_route_decrypted_enter(struct lb_session *s);
enum lb_step lb_route_decrypted_event(struct lb_session *s, unsigned int leg, uint32_t events);
enum lb_step lb_route_decrypted_timeout(struct lb_session *s);

/* The session ends: its route no longer counts it. */
void lb_route_exit(struct lb_session *s);

#endif
