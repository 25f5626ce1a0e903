/* SPDX-License-Identifier: MIT */
/*
 * Gives this host the addresses of the pool: on lo, behind a fence, and in the routing table from
 * which keepalived or BIRD announce them. For lb-announce, it first keeps them out of ARP. All of
 * that outlives lb-kube, as the daemon does.
 */
#ifndef LB_TOOLS_KUBE_NETWORK_H
#define LB_TOOLS_KUBE_NETWORK_H

#include <sys/types.h>

#include "host/fence.h"
#include "tools/lb-kube/presence.h"
#include "tools/lb-kube/store.h"

struct lb_kube_network {
	const struct lb_kube_options *options;
	json_t *addresses; /* -> whether it attracts clients; NULL: no output was in force yet */
	struct lb_fence_port *open, *closed;
	size_t open_count, closed_count;
	uint64_t ports_hash; /* of both lists */
	json_t *unused;      /* address on lo that no rule has -> since when */
	json_t *unwanted;    /* the same for a route */
	json_t *reclaimed;   /* the UDP ports whose old entries of DNAT are deleted */
	struct lb_kube_presence presence;
	bool was_unattended; /* the last fence has closed all ports for lack of a daemon */
	char trouble[160];   /* of the last attempt; "": it has succeeded */
};

/* Returns 0, or -EPERM if there is a pool and the process lacks CAP_NET_ADMIN. */
int lb_kube_network_open(struct lb_kube_network *n, const struct lb_kube_options *o);
void lb_kube_network_close(struct lb_kube_network *n);

/* Follows the rules of the output, which the daemon has just put in force. */
void lb_kube_network_follow(struct lb_kube_network *n, const struct lb_kube_store *store);
/*
 * Restores what other programs have removed, and removes what has been unused for long. Unless this
 * process is <in_charge> of the host, it only restores a missing fence.
 */
void lb_kube_network_repair(struct lb_kube_network *n, bool in_charge);
/*
 * Removes everything, unless a process of the user <daemon> still listens at one of the addresses.
 */
void lb_kube_network_clear(struct lb_kube_network *n, uid_t daemon);

#endif
