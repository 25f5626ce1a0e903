/* SPDX-License-Identifier: MIT */
/*
 * Keeps the connection limits for waiters, the clients in queues, while flows go to another daemon.
 * Neither daemon counts the flows of the other one, so there are two rules:
 *
 * - A flow that has moved keeps its slots here, as long as a client here waits for them.
 * - A waiter moves when no session here has a slot in the limit that it waits for. The other
 *   daemon then counts all flows of that limit. Until then, it can only get a slot that is free.
 *
 * This daemon never learns that a moved flow has ended, so these rules could starve a waiter while
 * slots are free. They end for a waiter that is overdue: it moves, or else gets the kept slots.
 *
 * For flows.c. Main thread, unless a comment says otherwise.
 */
#ifndef LB_UPGRADE_WAITERS_H
#define LB_UPGRADE_WAITERS_H

#include <stdbool.h>

struct lb_flow_slots;
struct lb_handover;
struct lb_service;
struct lb_session;
struct lb_takeover_message;
struct lb_takeover_waiters;

/* Returns 0 or -ENOMEM. The rules of <s> must not change any more. */
int lb_takeover_waiters_new(struct lb_takeover_waiters **ret, const struct lb_service *s);
/* Forgets the slots that are kept, so no waiter gets them. NULL inside is fine. */
void lb_takeover_waiters_free(struct lb_takeover_waiters **w);

/* Keeps the <slots> of a flow that has moved. */
void lb_takeover_waiters_keep(struct lb_takeover_waiters *w, struct lb_flow_slots *slots);

/* Begins a survey of the sessions, whose result the functions below use. */
void lb_takeover_waiters_begin(struct lb_takeover_waiters *w);
/*
 * Adds <s> to the survey. <counts>: its slots keep waiters here. <can_move>: it is a waiter that
 * the other daemon would take. The worker's thread, while the main thread waits.
 */
void lb_takeover_waiters_note(struct lb_takeover_waiters *w, const struct lb_session *s,
			      bool counts, bool can_move);
/* Ends the survey. */
void lb_takeover_waiters_end(struct lb_takeover_waiters *w);
/* Whether the waiter <s> may move. The worker's thread, while the main thread waits. */
bool lb_takeover_waiters_may_move(const struct lb_takeover_waiters *w, const struct lb_session *s);
/* Gives back the kept slots that no session of the survey waits for, or that one must get. */
void lb_takeover_waiters_release(struct lb_takeover_waiters *w);

/* Sends the message WAITER. Returns as lb_takeover_send(). */
int lb_takeover_waiter_send(int fd, const struct lb_handover *h);
/* Makes a record of the message WAITER, with its descriptor. Returns 0, -EPROTO or -ENOMEM. */
int lb_takeover_waiter_read(struct lb_takeover_message *m, struct lb_handover **ret);

#endif
