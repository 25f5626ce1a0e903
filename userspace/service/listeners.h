/* SPDX-License-Identifier: MIT */
/*
 * Opens the listening sockets when the daemon starts. Each worker has a socket of its own at every
 * TCP rule's address; a UDP rule's address has one socket. Sockets that were handed to this process
 * are used first. All sockets are open before any worker accepts clients. Main thread.
 */
#ifndef LB_SERVICE_LISTENERS_H
#define LB_SERVICE_LISTENERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct lb_listen_fds;
struct lb_listener;
struct lb_service;
struct lb_takeover;
struct lb_udp_listener;

/* Sockets that listen while their workers do not accept clients yet. All zero: an empty list. */
struct lb_pending_listeners {
	struct lb_pending_listener {
		uint32_t worker;
		struct lb_listener *listener; /* owned; NULL: the worker has it */
		struct lb_udp_listener *udp;  /* the same, for a UDP rule */
	} * all;
	size_t count;
};

/*
 * Fills <pending> with listeners for all rules of <s> and all workers. Sockets in <handed>, which
 * may be NULL, are used where they listen at a rule's address. <before>: the daemon to take over
 * from, for which lb_takeover_keep() notes these addresses; NULL: there is none. Returns 0, or
 * -errno after a message.
 */
int lb_listen_open(struct lb_pending_listeners *pending, struct lb_service *s,
		   struct lb_listen_fds *handed, struct lb_takeover *before);
/*
 * Makes the workers accept clients. <running>: the workers' threads run already. Returns 0 or
 * -errno, logged.
 */
int lb_listen_accept(struct lb_pending_listeners *pending, struct lb_service *s, bool running);
/* Closes the listeners that no worker has taken. */
void lb_listen_close(struct lb_pending_listeners *pending);

#endif
