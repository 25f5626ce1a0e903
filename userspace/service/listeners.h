/* SPDX-License-Identifier: MIT */
/*
 * Opens the listening sockets for starts and reloads. Each worker has a socket of its own at every
 * TCP rule's address; a UDP rule's address has one socket. Sockets that were handed to this process
 * are used first. All sockets are open before any worker accepts clients. Main thread.
 */
#ifndef LB_SERVICE_LISTENERS_H
#define LB_SERVICE_LISTENERS_H

#include "service/addresses.h"
#include "service/parts/via.h"

struct lb_listen_fds;
struct lb_listener;
struct lb_ranges_service;
struct lb_service;
struct lb_udp_listener;

/* Sockets that listen while their workers do not accept clients yet. At first only <s> is set. */
struct lb_pending_listeners {
	struct lb_service *s;
	struct lb_addresses tcp, udp; /* where rules are to listen */
	struct lb_addresses was;      /* where TCP rules listen before a reload */
	struct lb_addresses was_udp;  /* the same for UDP rules */
	struct lb_pending_listener {
		struct lb_address at;
		uint32_t worker;
		bool kept; /* it is the first TCP socket that was handed in for its address */
		struct lb_listener *listener; /* owned; NULL: the worker has it */
		struct lb_udp_listener *udp;  /* the same, for a UDP rule */
	} * all;
	size_t count;
	struct lb_via_change via;
	struct lb_ranges_service
		*ranges; /* owned: those of a reload, which the ones in force precede */
	bool keeps_tcp;  /* the reload changes no TCP listener, so <tcp> and <was> are empty */
};

/*
 * For the start: opens the listeners of all rules. <handed> may be NULL. With <takeover>, its
 * sockets are those of a daemon that still serves. Returns 0, or -errno after a message.
 */
int lb_listen_open(struct lb_pending_listeners *p, struct lb_listen_fds *handed, bool takeover);
/* Makes the workers accept clients. <running>: their threads run already. 0 or -errno, logged. */
int lb_listen_accept(struct lb_pending_listeners *p, bool running);

/* For a reload: notes that <rule> is to listen as <config> says. 0 or -ENOMEM. */
int lb_listen_want(struct lb_pending_listeners *p, const struct lb_rule *rule,
		   const struct lb_rule_config *config);
/* Opens those that are missing, and changes nothing that serves. 0, or -errno after a message. */
int lb_listen_prepare(struct lb_pending_listeners *p, const struct lb_config *fresh);
/* Whether lb_listen_commit() will close a listener. */
bool lb_listen_closes_some(const struct lb_pending_listeners *p);
/* Moves listeners to their new rules, closes the others, and starts the new ones. */
void lb_listen_commit(struct lb_pending_listeners *p);

/* Closes the listeners that no worker has taken. */
void lb_listen_close(struct lb_pending_listeners *p);

#endif
