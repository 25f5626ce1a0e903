/* SPDX-License-Identifier: MIT */
/* The endpoints of a Service, from all its EndpointSlices. Pure. */
#ifndef LB_TOOLS_KUBE_ENDPOINTS_H
#define LB_TOOLS_KUBE_ENDPOINTS_H

#include "tools/lb-kube/store.h"

/* A later state is preferred for new clients. */
enum lb_kube_state {
	LB_KUBE_ABSENT,
	LB_KUBE_UNREADY,
	LB_KUBE_TERMINATING, /* and it still serves */
	LB_KUBE_READY,
};

struct lb_kube_endpoint {
	struct lb_addr addr;
	enum lb_kube_state state;
	const char *node, *name; /* may be ""; valid until the store changes */
	unsigned int count;      /* how often the list had this address */
	bool drains;             /* it gets no new clients */
};

struct lb_kube_endpoints {
	struct lb_kube_endpoint *all;
	size_t count;
};

/* For struct lb_kube_kind. The result's member "service" has the key of the Service. */
json_t *lb_kube_endpoints_reduce(void *arg, json_t *slice);

bool lb_kube_endpoints_exist(const struct lb_kube_store *store, const struct lb_kube_service *s);
/* Returns the endpoints of <port>, or with NULL those of any port. */
struct lb_kube_endpoints lb_kube_endpoints_of(const struct lb_kube_store *store,
					      const struct lb_kube_service *s,
					      const struct lb_kube_port *port, int family);
void lb_kube_endpoints_free(struct lb_kube_endpoints *e);

/*
 * Keeps those that get new clients, sorted and each once. <node>: only its own ones count; or "".
 * With <drain>, the others that still serve are kept too.
 */
void lb_kube_endpoints_select(struct lb_kube_endpoints *e, const char *node, bool drain);
/* Whether <node> should get clients under `externalTrafficPolicy: Local`. "" always should. */
bool lb_kube_endpoints_attract(const struct lb_kube_endpoints *e, const char *node);
/* Whether <node> has an endpoint that can get new clients. */
bool lb_kube_endpoints_serve(const struct lb_kube_endpoints *e, const char *node);

#endif
