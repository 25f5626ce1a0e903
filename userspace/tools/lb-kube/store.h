/* SPDX-License-Identifier: MIT */
/* All that lb-kube knows of the cluster, and what has changed in it. Pure. */
#ifndef LB_TOOLS_KUBE_STORE_H
#define LB_TOOLS_KUBE_STORE_H

#include "tools/lb-kube/service.h"

/* The annotations of a member's Lease: see leases.h. Other versions of lb-kube read them too. */
#define LB_KUBE_MEMBER_NODE      LB_KUBE_PREFIX "node"
#define LB_KUBE_MEMBER_ADDRESSES LB_KUBE_PREFIX "addresses"
#define LB_KUBE_MEMBER_POOL      LB_KUBE_PREFIX "pool"
#define LB_KUBE_MEMBER_READY     LB_KUBE_PREFIX "ready"
#define LB_KUBE_MEMBER_PORT      LB_KUBE_PREFIX "cluster-port"
#define LB_KUBE_MEMBER_EXCLUDED  LB_KUBE_PREFIX "excluded"

struct lb_kube_store {
	const struct lb_kube_options *options;
	struct lb_kube_service **services; /* the oldest first */
	size_t count;
	json_t *foreign; /* key of a Service of another class -> its list `ingress` */
	json_t *slices;  /* key of a Service -> key of an EndpointSlice -> see endpoints.h */
	json_t *nodes;   /* name of a Node that takes clients -> its addresses, by family */
	json_t *members; /* name of a Lease -> its annotations */
			 /* The addresses that were last given out. */
	struct lb_kube_pool_cursor given[LB_KUBE_FAMILIES];
	uint64_t rekeyings; /* counts the changes of Services' sharing keys */
	bool excluded;      /* a label keeps this node from attracting clients */
	/* The part that has acted on a change clears its flag. */
	bool grants_outdated, claims_outdated, output_outdated;
};

void lb_kube_store_open(struct lb_kube_store *store, const struct lb_kube_options *options);
void lb_kube_store_close(struct lb_kube_store *store);
struct lb_kube_service *lb_kube_store_find(const struct lb_kube_store *store, const char *key);

/* The functions of struct lb_kube_kind; <arg> is the store. */
json_t *lb_kube_store_reduce_service(void *arg, json_t *object);
json_t *lb_kube_store_reduce_node(void *arg, json_t *object);
json_t *lb_kube_store_reduce_own_node(void *arg, json_t *object);
void lb_kube_store_set_service(void *arg, const char *key, const json_t *was, json_t *is);
void lb_kube_store_set_slice(void *arg, const char *key, const json_t *was, json_t *is);
void lb_kube_store_set_node(void *arg, const char *key, const json_t *was, json_t *is);
void lb_kube_store_set_own_node(void *arg, const char *key, const json_t *was, json_t *is);
/* <is> is NULL for a member that has gone. */
void lb_kube_store_set_member(struct lb_kube_store *store, const char *name, json_t *is);

/* The address of a member; it has no family if the member has none of <family>. */
struct lb_addr lb_kube_member_address(const json_t *member, int family);
uint16_t lb_kube_member_port(const json_t *member);

static inline bool lb_kube_member_is_excluded(const json_t *member)
{
	return lb_kube_is(member, LB_KUBE_MEMBER_EXCLUDED, "true");
}

/* A walk over the rules of all Services. It begins with only <store> set. */
struct lb_kube_cursor {
	const struct lb_kube_store *store;
	struct lb_kube_service *service;
	struct lb_kube_rule *rule;
	size_t next_service, next_rule;
};
bool lb_kube_next_rule(struct lb_kube_cursor *at);
/* Skips the rules that are left out. */
bool lb_kube_next_written(struct lb_kube_cursor *at);

#endif
