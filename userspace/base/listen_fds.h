/* SPDX-License-Identifier: MIT */
/*
 * Listening sockets that the daemon has not opened itself. They come from systemd, by socket
 * activation or from its store (sd_listen_fds(3)), or from lb_listen_fds_add(). Code that needs a
 * listener at an address looks here first. One thread at a time.
 */
#ifndef LB_BASE_LISTEN_FDS_H
#define LB_BASE_LISTEN_FDS_H

#include "base/addr.h"

struct lb_listen_fds;

/* 0 or -ENOMEM. */
int lb_listen_fds_new(struct lb_listen_fds **ret);
/*
 * Takes over the descriptors that LISTEN_FDS announces, from 3 on, if LISTEN_PID names this
 * process. They are closed on exec(2), and the variables are removed from the environment. 0 or
 * -errno.
 */
int lb_listen_fds_inherit(struct lb_listen_fds *l);
/* Takes over <fd>, which the log calls <name>. 0, or -ENOMEM with <fd> left alone. */
int lb_listen_fds_add(struct lb_listen_fds *l, int fd, const char *name);

/*
 * Returns a TCP socket that listens at <addr>. The caller owns it, and the next call returns
 * another one. -ENOENT: none is left. NULL is fine.
 */
int lb_listen_fds_get(struct lb_listen_fds *l, const struct lb_addr *addr);

/*
 * The same for either <protocol>, and for a socket whose lb_hidden_port() is <via>. With <other>,
 * it must differ from <via>.
 */
int lb_listen_fds_take(struct lb_listen_fds *l, int protocol, const struct lb_addr *addr, int via,
		       bool other);

/* Calls fn(arg, addr, fd) for each listener of <protocol> that is left. NULL is fine. */
void lb_listen_fds_visit(const struct lb_listen_fds *l, int protocol,
			 void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg);

/* Logs and closes the sockets that no rule has taken. false: there was none. NULL is fine. */
bool lb_listen_fds_close_unwanted(struct lb_listen_fds *l);
/* Closes them silently, as after a failed start. NULL inside is fine. */
void lb_listen_fds_free(struct lb_listen_fds **pl);

#endif
