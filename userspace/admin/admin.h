/* SPDX-License-Identifier: MIT */
/*
 * The admin socket, which lbctl connects to. It has a thread of its own. The number of clients, the
 * length of their lines, the size of their replies and the time for each are limited, so no client
 * can block a worker or another client. Requests: see request.h. A reply is one line of JSON:
 * {"ok":true,..} or {"ok":false,"error":".."}. All functions are for the main thread, except where
 * noted.
 */
#ifndef LB_ADMIN_ADMIN_H
#define LB_ADMIN_ADMIN_H

#include "admin/job.h"

struct lb_admin;

/*
 * Opens the socket. Clients can connect, and wait until lb_admin_start(). Returns 0, or -errno
 * after a message. If `admin.socket` has its default and the process may not write to /run, there
 * is no socket: the function logs a warning, returns 0 and leaves *ret untouched.
 */
int lb_admin_open(struct lb_admin **ret, const struct lb_admin_opts *opts);
/*
 * Starts to answer clients. Call it once, when the workers run and the state of the previous daemon
 * has been read: reading it later would undo what clients have changed. Logs an error when it
 * fails. <a> may be NULL.
 */
void lb_admin_start(struct lb_admin *a);
/* The listening socket, for handing it to the next daemon. */
int lb_admin_fd(const struct lb_admin *a);
/* <shared>: another daemon also listens on the socket, so closing it here keeps its file. */
void lb_admin_share(struct lb_admin *a, bool shared);
bool lb_admin_is_shared(const struct lb_admin *a);
/*
 * Opens a socket for the time after a takeover: see LB_ADMIN_OLDER for a daemon that <lingers>, and
 * LB_ADMIN_ENDING for any other. Its clients wait until one of the next two functions is called.
 */
void lb_admin_prepare_hand_over(struct lb_admin *a, bool lingers);
/* Closes that socket, if it is open. */
void lb_admin_stay(struct lb_admin *a);
/* Serves that socket, and leaves the usual one to the next daemon. Connected clients stay. */
void lb_admin_hand_over(struct lb_admin *a);
/* True while a client waits for an answer, or has not read all of it. Any thread. */
bool lb_admin_is_answering(const struct lb_admin *a);
/* The same for commands that change something in this daemon. */
bool lb_admin_is_changing(const struct lb_admin *a);
/* Call it before workers and health checks are stopped. *a may be NULL. */
void lb_admin_close(struct lb_admin **a);

#endif
