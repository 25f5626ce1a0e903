/* SPDX-License-Identifier: MIT */
/*
 * Keeps backends ready for the path `nat` while no client comes: it earns their leases by
 * handshakes of its own, and renews their claims. See UPKEEP in lb/nat_lease.h.
 *
 * It has a thread of its own, because it must reset a connection within 200 ms of the SYN-ACK.
 */
#ifndef LB_TCP_NAT_UPKEEP_H
#define LB_TCP_NAT_UPKEEP_H

#include "tcp/nat/backends.h"
#include "tcp/nat/claims.h"

struct lb_nat_upkeep;

/* Starts the thread. The arguments must live longer. Returns 0 or -errno. */
int lb_nat_upkeep_new(struct lb_nat_upkeep **ret, struct lb_nat_backends *backends,
		      struct lb_nat_claims *claims);
void lb_nat_upkeep_free(struct lb_nat_upkeep **u);

/* Any thread may call the other functions. */

/* Looks for backends that lack a lease or claims, for example because they are new. */
void lb_nat_upkeep_look(struct lb_nat_upkeep *u);
/* The same, and tries those again whose handshakes have failed. */
void lb_nat_upkeep_retry(struct lb_nat_upkeep *u);
/*
 * Says whether the firewall may give connections a helper. Only a client's connection shows that,
 * so handshakes then merely renew what clients have earned. At first it is assumed to.
 */
void lb_nat_upkeep_note_helpers(struct lb_nat_upkeep *u, bool possible);

#endif
