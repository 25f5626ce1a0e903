/* SPDX-License-Identifier: MIT */
/*
 * Decides how the listeners of rules with `listen_via` are bound, and steers their clients to them
 * (lb/via.h). When an address gets sockets of another kind, the old ones are *replaced*: they serve
 * for a few more seconds, so that handshakes can end. Main thread, or a worker that it waits for.
 */
#ifndef LB_SERVICE_PARTS_VIA_H
#define LB_SERVICE_PARTS_VIA_H

#include "service/addresses.h"

struct lb_service;
struct lb_via;

/* The result of lb_via_port() for a rule that gets no sockets. */
#define LB_VIA_CLOSED (-1)

/* What a start or a reload has done at the addresses. All zero is no change. */
struct lb_via_change {
	struct lb_via_address {
		struct lb_addr addr;
		int protocol;
		int fd;      /* a hidden socket, borrowed; -1: there is none */
	} * opened, *closed; /* the latter are those whose fallback has failed */
	size_t opened_count, closed_count;
	bool replaces;
};

/* Loads what the rules of <config> need, and only warns if it cannot. Returns 0 or -ENOMEM. */
int lb_via_prepare(struct lb_service *s, const struct lb_config *config);
/* Returns the port of the hidden sockets of <rule>; 0: it binds its own ports; or LB_VIA_CLOSED. */
int lb_via_port(const struct lb_via *v, const struct lb_rule_config *rule);
/* Whether <is> needs sockets of another kind than <was>, a rule in force. */
bool lb_via_replaces(const struct lb_via *v, const struct lb_rule_config *was,
		     const struct lb_rule_config *is);
/* Whether the address <was>, which is in force, needs no new sockets for the rule <is>. */
bool lb_via_keeps(const struct lb_via *v, const struct lb_address *was,
		  const struct lb_rule_config *is);
/*
 * Notes that <at> has got the socket <fd>, or has failed with that -errno. Returns 0, or the -errno
 * with which the start or reload has to fail.
 */
int lb_via_note(struct lb_via_change *c, const struct lb_via *v, const struct lb_address *at,
		int fd);
/* Steers the clients as <c> says. */
void lb_via_commit(struct lb_via *v, struct lb_via_change *c);
void lb_via_change_fini(struct lb_via_change *c);

/* Closes the replaced sockets when they are due. Returns the ms until then; -1: there are none. */
int lb_via_look(struct lb_service *s);

#endif
