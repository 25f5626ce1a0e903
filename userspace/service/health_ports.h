/* SPDX-License-Identifier: MIT */
/*
 * Keeps the sockets of `health_ports` through a start, reloads, an upgrade and the stop. Each
 * socket has an HTTP server of its own, which asks lb_ready_answer() what to say. Main thread; the
 * service is not held.
 */
#ifndef LB_SERVICE_HEALTH_PORTS_H
#define LB_SERVICE_HEALTH_PORTS_H

#include "config/config.h"

struct lb_exporter;
struct lb_listen_fds;
struct lb_service;

/* The HTTP server is in a higher folder: see admin/exporter.h. */
struct lb_health_server {
	/* Serves <fd>, which it always takes over. 0 or -errno. */
	int (*open)(struct lb_exporter **ret, struct lb_service *s, const struct lb_addr *addr,
		    int fd);
	void (*stop_accepting)(struct lb_exporter *e);
	/* Waits for the requests that are under way. */
	void (*pause)(struct lb_exporter *e);
	void (*close)(struct lb_exporter **e);
};

/* At first only <server> is set. */
struct lb_health_ports {
	const struct lb_health_server *server;
	struct lb_health_socket {
		struct lb_addr addr;
		int fd;                       /* belongs to <exporter>, if there is one */
		struct lb_exporter *exporter; /* NULL: clients wait in the backlog */
	} * all;
	size_t count;
};

/*
 * Opens the sockets that <config> needs and that are missing. They come from <handed> (may be NULL)
 * if it has them. Returns 0, or -errno after a message.
 */
int lb_health_ports_prepare(struct lb_service *s, const struct lb_config *config,
			    struct lb_listen_fds *handed);
/*
 * Serves the sockets of the configuration in force, and closes all others. So it completes
 * lb_health_ports_prepare(), or undoes it after a reload that has failed.
 */
void lb_health_ports_settle(struct lb_service *s);
/* Answers the requests that are under way, and closes all sockets. Idempotent. */
void lb_health_ports_close(struct lb_service *s);

#endif
