/* SPDX-License-Identifier: MIT */
/*
 * Which Service has which address and port, as the lists `ingress` in their status say. That is the
 * only record. If two lists contradict each other, the older Service wins, unless it has caused
 * that by a change of its sharing key. Without a pool, a port is claimed on all addresses. Pure.
 */
#ifndef LB_TOOLS_KUBE_CLAIMS_H
#define LB_TOOLS_KUBE_CLAIMS_H

#include "tools/lb-kube/store.h"

struct lb_kube_claims {
	const struct lb_kube_store *store;
	/*
	 * An address of the pool -> the namespace and the sharing key that all its Services have in
	 * common, or "". Both are "" if a member or a Service of another class has it.
	 */
	json_t *addresses;
	json_t *ports; /* -> key of a Service */
	/* The key of a Service -> the set of addresses where another one has a port of it. */
	json_t *doubles;
	json_t *hosts; /* the set of the members' addresses */
};

struct lb_kube_claims lb_kube_claims_read(const struct lb_kube_store *store);
void lb_kube_claims_free(struct lb_kube_claims *c);
/* Gives <s> all of <ingress> that is still free. */
void lb_kube_claims_add(struct lb_kube_claims *c, const struct lb_kube_service *s,
			const json_t *ingress);

bool lb_kube_claims_is_free(const struct lb_kube_claims *c, const struct lb_addr *addr);
/* Whether <addr> is free, or all its Services agree to share it with <s>. */
bool lb_kube_claims_admit(const struct lb_kube_claims *c, const struct lb_kube_service *s,
			  const struct lb_addr *addr);
/* The key of the Service that has <port> at <addr>; NULL: it is free. */
const char *lb_kube_claims_owner(const struct lb_kube_claims *c, const struct lb_addr *addr,
				 const struct lb_kube_port *port);
/* Whether the status of <s> has a port at <addr> that an older Service has too. */
bool lb_kube_claims_is_double(const struct lb_kube_claims *c, const struct lb_kube_service *s,
			      const struct lb_addr *addr);
bool lb_kube_claims_is_host(const struct lb_kube_claims *c, const struct lb_addr *addr);
/* Whether a connection to <addr> and its port would arrive at one of the load balancers. */
bool lb_kube_claims_lead_back(const struct lb_kube_claims *c, const struct lb_addr *addr, bool udp);

/* The first address of <family> in the status of <s>. It has no family if there is none. */
struct lb_addr lb_kube_claimed_address(const struct lb_kube_service *s, int family);

#endif
