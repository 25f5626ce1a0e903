/* SPDX-License-Identifier: MIT */
/* The admit stage: may this client have a connection at all? Worker's thread only. */
#ifndef LB_TCP_SESSION_ADMIT_H
#define LB_TCP_SESSION_ADMIT_H

#include "tcp/session/session.h"

enum lb_step lb_admit_enter(struct lb_session *s);
/* Counts a session that was admitted before a reload gave its rule a limit for each client. */
void lb_admit_count_client(struct lb_session *s);

#endif
