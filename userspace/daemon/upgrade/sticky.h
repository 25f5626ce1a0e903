/* SPDX-License-Identifier: MIT */
/* Takes the sticky clients of all rules and routes to the next daemon. Main thread. */
#ifndef LB_UPGRADE_STICKY_H
#define LB_UPGRADE_STICKY_H

#include <stdbool.h>

struct lb_service;
struct lb_takeover_message;

/*
 * With <on>, new clients of rules with `sticky` wait in the backlog. A client that this daemon
 * accepted after it has sent its tables would be missing in them.
 */
void lb_takeover_sticky_freeze(struct lb_service *s, bool on);
/* Sends a message STICKY to <fd> for each table that has clients. Returns 0 or -errno. */
int lb_takeover_sticky_send(struct lb_service *s, int fd);
void lb_takeover_sticky_take(struct lb_service *s, const struct lb_takeover_message *m);

#endif
