/* SPDX-License-Identifier: MIT */
/*
 * Decides from which address a client's connection to a backend with `source: client` leaves:
 *
 *   the client                              `client` alone    with an own address of the
 *                                                             backend's family
 *   is on this host                         own               own
 *   is on the backend's network             the client's      own
 *   is of the other family, is the backend
 *   itself, or has an unusable address      none              own
 *   is any other                            the client's      the client's
 *
 * Backends may trust this host's addresses. So a client from outside gets one only if `source`
 * lists it. Any thread.
 */
#ifndef LB_BACKEND_SOURCE_ORIGIN_H
#define LB_BACKEND_SOURCE_ORIGIN_H

#include <pthread.h>

#include "base/addr.h"
#include "host/scope.h"

struct lb_backend;

enum lb_origin_kind {
	LB_ORIGIN_UNKNOWN = 0, /* lb_origin_of() has not been asked */
	LB_ORIGIN_OUTSIDE,
	LB_ORIGIN_THIS_HOST,
	LB_ORIGIN_UNUSABLE, /* no answer can be routed to it, as for multicast or link-local */
};

/* Where a client comes from. */
struct lb_origin {
	struct lb_addr addr; /* not v4-mapped; port 0 */
	enum lb_origin_kind kind;
	uint64_t hash; /* of <addr>; never 0 */
};

enum lb_origin_choice { LB_FROM_NOWHERE, LB_FROM_OWN, LB_FROM_CLIENT };

/* The network of a backend, as this host's routes have said last. It belongs to origin.c. */
struct lb_origin_network {
	pthread_mutex_t lock;
	struct lb_scope prefix; /* no family: this host is not on that network */
	uint64_t due_ns;        /* when the routes are asked again */
};

/* Tells where <client> comes from. Times in this file are of lb_clock_ns(). */
struct lb_origin lb_origin_of(const struct lb_addr *client, uint64_t now_ns);
/* Corrects <o>, which <proxy> has named in a PROXY header: its loopback addresses are its own. */
void lb_origin_named_by(struct lb_origin *o, const struct lb_origin *proxy);

/* Asks the kernel for the backend's network once a second at most. */
enum lb_origin_choice lb_origin_choose(const struct lb_origin *o, struct lb_backend *b,
				       uint64_t now_ns);
/* Whether <o> is on the network of <b>. Asks the kernel like lb_origin_choose(). */
bool lb_origin_is_neighbour(const struct lb_origin *o, struct lb_backend *b, uint64_t now_ns);
/*
 * Like lb_origin_choose(), but by what was last known of the backend's network. It makes no system
 * call, so the pool's lock may be held.
 */
enum lb_origin_choice lb_origin_foresee(const struct lb_origin *o, const struct lb_backend *b);

/* Whether <b> has `source: client`. */
bool lb_backend_keeps_clients(const struct lb_backend *b);

#endif
