/* SPDX-License-Identifier: MIT */
/*
 * Starts a service: builds the rules, binds sockets, loads the kernel's part, and runs the threads;
 * or takes all of that over from a daemon that serves. Main thread.
 */
#ifndef LB_DAEMON_START_H
#define LB_DAEMON_START_H

#include <stdbool.h>

struct lb_config;
struct lb_listen_fds;
struct lb_service;
struct lb_takeover;

extern const struct lb_parts lb_daemon_parts;

struct lb_start_opts {
	const char *instance; /* NULL: the default instance */
	bool share;           /* let other daemons listen at the same addresses */
	/* The caller owns the next two. With <share>, the start may replace them: see share.h. */
	struct lb_listen_fds *listen_fds; /* sockets that listen already, or NULL */
	/*
	 * The daemon that serves until the start has succeeded; its listeners are among
	 * <listen_fds>. NULL: there is none.
	 */
	struct lb_takeover *takeover;
	/* The arguments of main(), with which `lbctl upgrade` starts the next daemon. */
	char *const *argv;
};

/*
 * Brings <config> into force; it is borrowed until lb_stop_free(). On failure this returns -errno
 * after a message, and everything is undone. Privileges are dropped on the way: after what needs
 * them, and before the first client is accepted.
 */
int lb_start(struct lb_service **ret, const struct lb_config *config, struct lb_start_opts *opts);

/* Serves the metrics once their address is free. Returns in how many ms to call again, or -1. */
int lb_start_exporter_again(struct lb_service *s);
/*
 * Opens the health ports that <config> needs and that are missing. They come from <handed> (may be
 * NULL) if it has them. Returns 0, or -errno after a message.
 */
int lb_health_ports_open(struct lb_service *s, const struct lb_config *config,
			 struct lb_listen_fds *handed);

#endif
