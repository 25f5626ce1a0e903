/* SPDX-License-Identifier: MIT */
/*
 * The accept stage: one listening socket of one worker for one rule.
 *
 * Accepting pauses when the daemon has as many sessions as base/fd_budget.h allows, or when
 * accept(2) fails for lack of descriptors or memory. Meanwhile clients wait in the backlog, and the
 * worker does not spin. One log line reports the pause; accepting resumes when sessions end.
 *
 * Worker's thread only, except for lb_accept_share() and lb_accept_open().
 */
#ifndef LB_TCP_SESSION_ACCEPT_H
#define LB_TCP_SESSION_ACCEPT_H

#include "tcp/session/session.h"
#include "tcp/sockets/segments.h"

struct lb_acceptor {
	struct lb_watch watch;
	struct lb_flow_env *env;
	const struct lb_rule *rule;
	struct lb_timer retry;
	struct lb_segments_promise segments;
	bool paused;
};

/*
 * Lets listeners share their addresses with other processes of the same user. When one of the
 * sockets closes, its clients go to the others; <migrate_fd> is the program for that
 * (kernel/migrate.h), or -errno. To be called before any thread runs.
 */
void lb_accept_share(int migrate_fd);

/*
 * Opens a listening SO_REUSEPORT socket for <addr>; IPv6 sockets are V6ONLY. Returns the descriptor
 * or -errno. With <exclusive>, it also returns -EADDRINUSE when another process listens there with
 * SO_REUSEPORT, unless lb_accept_share() allows that. With <nonlocal>, the host need not have
 * the address. Any thread.
 */
int lb_accept_open(const struct lb_addr *addr, bool exclusive, bool nonlocal);

/*
 * Sets the options of lb_accept_open() on <fd>, which another process has bound and listens on.
 * Returns 0 or -errno; -EAFNOSUPPORT: the socket would accept IPv4 clients at an IPv6 address.
 */
int lb_accept_adopt(int fd);
/* The part of that which a UDP socket needs too. */
int lb_accept_adopt_any(int fd);

/*
 * Begins to accept connections from <fd>, which it takes over. Returns 0, or -errno with <fd> still
 * the caller's.
 */
int lb_accept_start(struct lb_acceptor *a, struct lb_flow_env *env, const struct lb_rule *rule,
		    int fd);
/*
 * Accepts the connections in the backlog: their clients have completed the handshake and expect
 * service.
 */
void lb_accept_drain(struct lb_acceptor *a);
/*
 * Serves <fd>, which has begun on the path `nat`, as if <a> had accepted it. False: it cannot, and
 * the caller still has <fd>.
 */
bool lb_accept_admit(struct lb_acceptor *a, int fd, const struct lb_addr *client);
/* With <on>, clients wait in the backlog. */
void lb_accept_freeze(struct lb_acceptor *a, bool on);
/* Closes the socket; connections still in its backlog are reset by the kernel. Idempotent. */
void lb_accept_stop(struct lb_acceptor *a);

#endif
