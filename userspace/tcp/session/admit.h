/* SPDX-License-Identifier: MIT */
/*
 * The two stages that let a client in. Admit: may this client have a connection at all? Slot: the
 * client takes a slot in its rule's `max_connections`, or waits for one. It keeps the slot through
 * handshakes, retries and pauses, until the flow ends. Worker's thread only.
 */
#ifndef LB_TCP_SESSION_ADMIT_H
#define LB_TCP_SESSION_ADMIT_H

#include "tcp/session/session.h"

enum lb_step lb_admit_enter(struct lb_session *s);
/* Counts a session that was admitted before a reload gave its rule a limit for each client. */
void lb_admit_count_client(struct lb_session *s);

enum lb_step lb_slot_enter(struct lb_session *s);
enum lb_step lb_slot_event(struct lb_session *s, unsigned int leg, uint32_t events);
/* The wait is over: the session has got a slot, or its time in the queue has run out. */
enum lb_step lb_slot_end_wait(struct lb_session *s);
/* The session ends: it leaves the queue, and gives up its slots in all limits. */
void lb_slot_exit(struct lb_session *s);

#endif
