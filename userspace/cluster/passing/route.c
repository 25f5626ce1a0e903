/* SPDX-License-Identifier: MIT */
/* See route.h. */
#include "cluster/passing/route.h"

#define SILENT_PROBES 3u
/*
 * A peer may have several interfaces on one Ethernet. The one with the name of ours most likely
 * faces the clients, so it gets the first probes.
 */
#define NAMESAKE_TRIES 3u
#define SEARCH_TICKS   (NAMESAKE_TRIES + LB_PASSING_NETWORKS + 1)
#define ABSENT_TICKS   LB_PASSING_TICKS(500) /* between two probes */

enum lb_passing_reach lb_passing_route_reach(const struct lb_passing_route *r)
{
	if (r->mac)
		return r->missed < SILENT_PROBES ? LB_PASSING_ANSWERS : LB_PASSING_SILENT;
	return r->tries < SEARCH_TICKS ? LB_PASSING_SEARCHING : LB_PASSING_ABSENT;
}

struct lb_passing_route lb_passing_route_adopt(lb_mac_word mac, enum lb_passing_reach reach)
{
	if (reach == LB_PASSING_ABSENT)
		return (struct lb_passing_route){.tries = SEARCH_TICKS};
	return (struct lb_passing_route){mac, reach == LB_PASSING_SILENT ? SILENT_PROBES : 0};
}

bool lb_passing_route_hear(struct lb_passing_route *r, lb_mac_word answer, uint32_t patience)
{
	if (answer)
		*r = (struct lb_passing_route){.mac = answer};
	if (answer || !r->mac || ++r->missed < patience)
		return false;
	*r = (struct lb_passing_route){.tries = SEARCH_TICKS, .lost = r->mac};
	return true;
}

lb_mac_word lb_passing_route_aim(struct lb_passing_route *r, const struct lb_hello *peer,
				 uint16_t name)
{
	uint32_t first = 0, turn;

	if (r->mac && lb_hello_has_mac(peer, r->mac))
		return r->mac;
	turn = r->tries++;
	if (!peer->ifaces_count || (turn >= SEARCH_TICKS && turn % ABSENT_TICKS))
		return 0;
	if (turn >= SEARCH_TICKS)
		turn /= ABSENT_TICKS;
	else
		turn = turn < NAMESAKE_TRIES ? 0 : turn - NAMESAKE_TRIES + 1;
	for (uint32_t i = 0; i < peer->ifaces_count; i++)
		if (peer->ifaces[i].name == name)
			first = i;
	return peer->ifaces[(first + turn) % peer->ifaces_count].mac;
}
