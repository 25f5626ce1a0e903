/* SPDX-License-Identifier: MIT */
/*
 * XDP may lose the frames of a few flows, while others keep their pair of interfaces open
 * (xdp/pairs.h). So before a check blames a peer or a path, the flow takes a detour by TC
 * (LB_GRAFT_AT_TC). The flow table's thread only.
 */
#ifndef LB_TCP_TABLE_CHECK_DETOUR_H
#define LB_TCP_TABLE_CHECK_DETOUR_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/graft.h>

/* All zero: the flow has taken none. */
struct lb_graft_detour {
	uint32_t since_ms;
	uint32_t payload; /* what both peers had sent by then, with retransmissions */
	uint8_t count;
	bool tested; /* a peer has sent data by TC, or had the time to */
};

/* False: the flow takes TC already, so XDP is not to blame. */
bool lb_graft_detour_begin(struct lb_graft *g, struct lb_graft_detour *d, uint64_t now_ns);
/* Whether the checks have to wait, as no peer has had a chance by TC yet. */
bool lb_graft_detour_is_young(const struct lb_graft *g, struct lb_graft_detour *d, uint64_t now_ns);
/* For a flow that is well: ends its detour when that is due. Each one lasts longer. */
void lb_graft_detour_expire(struct lb_graft *g, const struct lb_graft_detour *d, uint64_t now_ns);

#endif
