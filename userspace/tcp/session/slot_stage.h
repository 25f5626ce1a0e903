/* SPDX-License-Identifier: MIT */
/*
 * The slot stage: the client takes a slot in its rule's `max_connections`, or waits for one. It
 * keeps the slot through handshakes, retries and pauses, until the flow ends. Worker's thread only.
 */
#ifndef LB_TCP_SESSION_SLOT_STAGE_H
#define LB_TCP_SESSION_SLOT_STAGE_H

#include "tcp/session/session.h"

enum lb_step lb_slot_enter(struct lb_session *s);
enum lb_step lb_slot_event(struct lb_session *s, unsigned int leg, uint32_t events);
/* The wait is over: the session has got a slot, or its time in the queue has run out. */
enum lb_step lb_slot_end_wait(struct lb_session *s);
/* The session ends: it leaves the queue, and gives up its slots in all limits. */
void lb_slot_leave(struct lb_session *s);

#endif
