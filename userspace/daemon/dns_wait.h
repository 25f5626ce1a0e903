/* SPDX-License-Identifier: MIT */
/* Keeps a daemon that does not know its backends from replacing one that does. Main thread. */
#ifndef LB_DAEMON_DNS_WAIT_H
#define LB_DAEMON_DNS_WAIT_H

#include <stdbool.h>

struct lb_backends;

/*
 * Waits while a rule lacks an answer of DNS that it needs, and other_serves(arg) is true.
 * Call it after lb_backends_resolve(), and before the daemon listens. Returns 0, or -errno after a
 * message: -EINTR when a signal to stop is pending.
 */
int lb_dns_wait(struct lb_backends *backends, bool (*other_serves)(void *arg), void *arg);

#endif
