/* SPDX-License-Identifier: MIT */
/* The part of a reload that concerns the listeners of UDP rules. Main thread. */
#ifndef LB_SERVICE_UDP_RELOAD_H
#define LB_SERVICE_UDP_RELOAD_H

#include "service/addresses.h"

struct lb_service;
struct lb_udp_listener;

/* All zero is a change without UDP rules. */
struct lb_udp_change {
	struct lb_addresses is; /* where UDP rules listen after the reload */
	/* For each of these addresses: a new listener; NULL: there is one already. */
	struct lb_udp_listener **listeners;
};

/*
 * Opens what the rules in c->is need, and changes nothing that serves. <fresh> is their
 * configuration. Returns 0, or -errno after a message.
 */
int lb_udp_change_prepare(struct lb_udp_change *c, struct lb_service *s,
			  const struct lb_config *fresh);
/* Moves, closes and starts listeners. */
void lb_udp_change_commit(struct lb_udp_change *c, struct lb_service *s);
void lb_udp_change_fini(struct lb_udp_change *c);

#endif
