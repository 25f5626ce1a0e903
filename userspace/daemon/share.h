/* SPDX-License-Identifier: MIT */
/*
 * The start of a daemon with --share-listeners. It takes over from a daemon whose pins it sees, and
 * listens beside any other. Main thread.
 */
#ifndef LB_DAEMON_SHARE_H
#define LB_DAEMON_SHARE_H

struct lb_listen_fds;
struct lb_service;
struct lb_takeover;

/*
 * Gives <s> its place and name. If it is to take over, *takeover is the begun takeover, and
 * *listeners is replaced by those of the other daemon. Returns 0, or -errno after a message.
 */
int lb_share_begin(struct lb_service *s, const char *instance, struct lb_takeover **takeover,
		   struct lb_listen_fds **listeners);

#endif
