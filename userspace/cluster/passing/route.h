/* SPDX-License-Identifier: MIT */
/*
 * The route to one peer on one network: which of its MAC addresses answers probes there. Time is
 * counted in probes, so a stall of this node costs no peer its route. Pure.
 *
 *	                an answer              three probes without one
 *	SEARCHING ------------------> ANSWERS <========================> SILENT
 *	    |  2 s                       ^                                  |
 *	    +--------> ABSENT -----------+                                  |
 *	                  ^--------------------- the caller's patience -----+
 */
#ifndef LB_PASSING_ROUTE_H
#define LB_PASSING_ROUTE_H

#include "cluster/passing/hello.h"

#define LB_PASSING_TICK_MS   100u
#define LB_PASSING_TICKS(ms) ((ms) / LB_PASSING_TICK_MS)

enum lb_passing_reach {
	LB_PASSING_SEARCHING,
	LB_PASSING_ANSWERS,
	LB_PASSING_SILENT,
	LB_PASSING_ABSENT,
};

/* All zero: the search begins. */
struct lb_passing_route {
	lb_mac_word mac;  /* 0: there is no route */
	uint32_t missed;  /* probes since the last answer */
	uint32_t tries;   /* ticks of the search */
	lb_mac_word lost; /* <mac> of the route that was given up */
};

enum lb_passing_reach lb_passing_route_reach(const struct lb_passing_route *r);
/* Takes over a route of an earlier daemon. */
struct lb_passing_route lb_passing_route_adopt(lb_mac_word mac, enum lb_passing_reach reach);
/*
 * Notes the <answer> to the last tick's probe; 0: there was none. Returns true if the route is
 * lost just now, because <patience> probes have had none.
 */
bool lb_passing_route_hear(struct lb_passing_route *r, lb_mac_word answer, uint32_t patience);
/*
 * Returns where this tick's probe goes, or 0. <peer> lists the candidates, and <name> is
 * lb_hello_hash_name() of our interface.
 */
lb_mac_word lb_passing_route_aim(struct lb_passing_route *r, const struct lb_hello *peer,
				 uint16_t name);

#endif
