/* SPDX-License-Identifier: MIT */
/*
 * Applies timeouts.user_timeout_ms to flows that have sockets in the daemon. The kernel's
 * TCP_USER_TIMEOUT gives up a peer that acknowledges nothing. But it also gives up a peer that
 * answers each probe of its closed window: a client that merely pauses. This module watches such
 * flows instead, so that only a silent peer fails.
 *
 * Flows of rules without user_timeout_ms cost nothing. The worker's thread only.
 */
#ifndef LB_TCP_SESSION_USER_TIMEOUT_H
#define LB_TCP_SESSION_USER_TIMEOUT_H

struct lb_session;

/*
 * Begins to watch <s>, which is carried from now on. Without memory the kernel's TCP_USER_TIMEOUT
 * stays in force.
 */
void lb_user_timeout_begin(struct lb_session *s);
/*
 * Begins to watch a flow that another daemon has handed over. Its sockets have the options of that
 * daemon's configuration, which are replaced.
 */
void lb_user_timeout_resume(struct lb_session *s);
/* Stops watching a session that gives up its sockets. Does nothing if it is not watched. */
void lb_user_timeout_end(struct lb_session *s);

#endif
