/* SPDX-License-Identifier: MIT */
/*
 * `queue.drop_closed`: ends the wait of a client that has closed its side. A FIN does not tell
 * whether the client has left or awaits an answer, so the configuration decides. Worker's thread
 * only.
 */
#ifndef LB_TCP_SESSION_CLOSED_CLIENT_H
#define LB_TCP_SESSION_CLOSED_CLIENT_H

#include "tcp/session/session.h"

/*
 * Whether the session must be closed instead of waiting under <queue>; s->reason is then set.
 * To be asked when a wait begins, and at each event of the client during it.
 */
bool lb_closed_client_is_dropped(struct lb_session *s, const struct lb_queue_config *queue);

#endif
