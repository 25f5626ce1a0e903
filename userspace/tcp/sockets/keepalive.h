/* SPDX-License-Identifier: MIT */
/*
 * Socket options for timeouts.keepalive_ms and timeouts.user_timeout_ms. With them TCP itself gives
 * up a peer that is silent, or that acknowledges nothing. Accepted sockets inherit the options of
 * their listening socket. tcp/session/user_timeout.c corrects TCP where a peer merely pauses.
 */
#ifndef LB_TCP_SOCKETS_KEEPALIVE_H
#define LB_TCP_SOCKETS_KEEPALIVE_H

#include "config/config.h"

/*
 * Sets both timeouts on a new socket. Best effort: where the kernel refuses, its defaults apply.
 * Makes no system call when both are 0.
 */
void lb_keepalive_set(int fd, const struct lb_timeouts_config *timeouts);
/*
 * Sets both timeouts on a socket that may have options of another configuration, of an earlier
 * daemon or of systemd. A timeout of 0 switches its option off.
 */
void lb_keepalive_replace(int fd, const struct lb_timeouts_config *timeouts);
/* Whether both give a socket the same options. */
bool lb_keepalive_is_same(const struct lb_timeouts_config *a, const struct lb_timeouts_config *b);

#endif
