/* SPDX-License-Identifier: MIT */
/*
 * How a session leaves its flow to the flow table (tcp/table/table.h). For the worker's thread
 * only.
 */
#ifndef LB_TCP_SESSION_SESSION_GRAFT_H
#define LB_TCP_SESSION_SESSION_GRAFT_H

#include "tcp/session/session.h"

/* The callbacks for lb_pair.promoted and lb_pair.left. */
void lb_session_on_promoted(struct lb_pair *p, const struct lb_carrier *to);
void lb_session_on_left(struct lb_pair *p, struct lb_graft *g);

/*
 * Lends the session's slots in the connection limits to the flow table, which learns first that
 * the flow is over. The session is being grafted, and has the slots.
 */
void lb_session_lend_slots(struct lb_session *s);
/*
 * Takes back the session's slots in the connection limits, which it has lent to the flow table. If
 * the flow table has already given them up, s->vacated is set. Call it before the session ends, or
 * leaves its flow.
 */
void lb_session_take_slots_back(struct lb_session *s);
/* Reports that the session's graft hangs. To be called before the session is closed. */
void lb_session_report_stall(const struct lb_session *s);

#endif
