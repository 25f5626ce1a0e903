/* SPDX-License-Identifier: MIT */
/*
 * Selects the route of a rule for a client. With `sni` the most specific name wins, and among
 * routes with that name the first one whose `alpn` matches. With `routes` the first entry wins
 * whose conditions hold; while the client's data leave that open, the answer is to wait.
 *
 * A rule without routes has a router too. So a reload changes all that a new client gets, routes
 * and TLS, by exchanging one pointer.
 *
 * This module uses no descriptor, session or clock. A router in service never changes: any thread
 * may read it.
 */
#ifndef LB_RULE_ROUTER_H
#define LB_RULE_ROUTER_H

#include "config/config.h"
#include "tls/client_hello.h"

/* No condition looks at more than so many of a client's first bytes. */
#define LB_PREREAD_BYTES (LB_FIRST_BYTES_AT_MAX + LB_FIRST_BYTES_MAX)

struct lb_backend_tls;
struct lb_router;
struct lb_rule;
struct lb_tls;

/*
 * Where a client goes, and with which TLS. A reload changes several rules one after the other, but
 * these three always belong to the same configuration.
 */
struct lb_route_choice {
	const struct lb_rule *rule;         /* a route, or the rule itself for its own backends */
	struct lb_tls *tls;                 /* NULL: the client's bytes pass as they are */
	struct lb_backend_tls *backend_tls; /* NULL: none */
};

/* What is known about a client. */
struct lb_preread {
	const struct lb_addr *client;
	const struct lb_client_hello *hello; /* NULL: there is none, or not yet */
	bool may_be_hello;                   /* more data may complete a ClientHello */
	const uint8_t *data;                 /* its first bytes */
	size_t len;
	bool ended; /* no more data count: the client has closed, or its time is over */
	/* The rule's `tls` is terminated: <data> are decrypted, <hello> has the agreed protocol. */
	bool decrypted;
};

enum lb_routing {
	LB_ROUTING_FOUND,
	LB_ROUTING_NONE,        /* no route takes the client, and the rule has no backends */
	LB_ROUTING_REFUSED,     /* its route has `refuse` */
	LB_ROUTING_NEEDS_HELLO, /* only the rest of the ClientHello can decide */
	LB_ROUTING_NEEDS_BYTES, /* any further byte may decide */
	LB_ROUTING_NEEDS_TLS, /* decrypted data decide: terminate the rule's `tls`, and ask again */
};

/*
 * Makes the router for <config>, which it borrows. <own> is the rule, and <routes> are its routes
 * in their order, each with the contexts that it has of its own. The router holds these contexts.
 * Returns 0 or -ENOMEM.
 */
int lb_router_new(struct lb_router **ret, const struct lb_rule_config *config,
		  const struct lb_route_choice *own, const struct lb_route_choice *routes);
/* Does nothing if *router is NULL. */
void lb_router_free(struct lb_router **router);

/* The configuration that the router was made for. */
const struct lb_rule_config *lb_router_config(const struct lb_router *router);
/* Whether the rule has routes. Only then lb_router_find() may be called. */
bool lb_router_has_routes(const struct lb_router *router);
/* Returns the choice for <rule>, which is the router's rule or a route. NULL: it has none such. */
const struct lb_route_choice *lb_router_choice(const struct lb_router *router,
					       const struct lb_rule *rule);

/*
 * The number of the rule's terms: what a client has to meet to reach a backend, and with which TLS.
 * It is 0 for a new rule.
 */
uint32_t lb_router_terms(const struct lb_router *router);
/*
 * Numbers the terms of <router>, which is to replace <old>. The number rises if <old> may have let
 * a client pass that <router> would refuse, or would give other TLS.
 */
void lb_router_succeed(struct lb_router *router, const struct lb_router *old);

/*
 * Selects the route for a client. With LB_ROUTING_FOUND or LB_ROUTING_REFUSED, *ret is that route.
 * With LB_ROUTING_NEEDS_TLS it is the rule itself. For `sni`, <pre> must have a ClientHello.
 */
enum lb_routing lb_router_find(const struct lb_router *router, const struct lb_preread *pre,
			       const struct lb_route_choice **ret);

#endif
