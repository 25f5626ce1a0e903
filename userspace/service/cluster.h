/* SPDX-License-Identifier: MIT */
/*
 * This node's part in the cluster. It looks up the names of its peers each minute, logs which nodes
 * come and go, and shares limits with them (cluster/limits.h). It has a thread of its own, so that
 * datagrams that flood its port delay neither health checks nor flows. Main thread, if nothing else
 * is said.
 */
#ifndef LB_SERVICE_CLUSTER_H
#define LB_SERVICE_CLUSTER_H

#include "cluster/gossip.h"
#include "cluster/limits.h"
#include "cluster/peer_health.h"
#include "config/config.h"

struct lb_cluster;

/*
 * Starts the thread, and binds the port if that is still to be done. Returns 0, or -errno after a
 * message. NULL is fine.
 */
int lb_cluster_start(struct lb_cluster *c);

/* A hash of what all nodes should have in common: all of <config> but `cluster` and `admin`. */
uint32_t lb_cluster_config_hash(const struct lb_config *config);
/* <c> must not be NULL. Any thread. */
struct lb_gossip *lb_cluster_gossip(const struct lb_cluster *c);
/* The event loop of the cluster's thread, and this node's id. <c> must not be NULL. */
struct lb_loop *lb_cluster_loop(const struct lb_cluster *c);
uint64_t lb_cluster_id(const struct lb_cluster *c);
/* Returns NULL when <c> is NULL. */
struct lb_limits *lb_cluster_limits(const struct lb_cluster *c);
/* Returns NULL when <c> is NULL. */
struct lb_peer_health *lb_cluster_peer_health(const struct lb_cluster *c);
/* Returns how many nodes there should be at least, by <config>. */
uint32_t lb_cluster_nodes_min(const struct lb_cluster_config *config);

#endif
