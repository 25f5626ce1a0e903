/* SPDX-License-Identifier: MIT */
/* Whether a pair can be grafted. Worker's thread only. */
#ifndef LB_TCP_SOCKETS_GRAFT_ELIGIBLE_H
#define LB_TCP_SOCKETS_GRAFT_ELIGIBLE_H

#include <linux/tcp.h>

#include "kernel/graft/table.h"
#include "tcp/sockets/carrier.h"

/* What lb_graft_eligible() has found out about both legs, by leg. */
struct lb_graft_routes {
	struct lb_tuple tuple[2]; /* addresses and ports as packets of the leg arrive */
	struct tcp_info info[2];
	uint32_t ifindex[2]; /* the interface towards the leg's peer; 0: the peer is on this host */
	uint16_t mtu[2];     /* lb_graft_leg.mtu */
};

/* Returns LB_WHY_NONE with *ret filled in, or the reason why the pair is not to be grafted. */
enum lb_why lb_graft_eligible(const struct lb_pair *p, struct lb_graft_routes *ret);

/*
 * True when the peer of a leg is reached through another graft of this host. A packet is rewritten
 * only once, so it would miss the second graft.
 */
bool lb_graft_is_chained(struct lb_graft_table *table, const struct lb_graft_routes *w);

/*
 * Fills in the constant fields of a pair's entry, except the shifts of its numbers and its clock.
 */
void lb_graft_fill(struct lb_graft *g, const struct lb_graft_routes *w);

#endif
