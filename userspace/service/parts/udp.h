/* SPDX-License-Identifier: MIT */
/*
 * Brings udp/ into service: its table, and its shards in the workers. A daemon has neither until
 * a configuration has a rule with `protocol: udp`. Main thread.
 */
#ifndef LB_SERVICE_PARTS_UDP_H
#define LB_SERVICE_PARTS_UDP_H

#include "service/internal.h"

/* The worker with UDP's home shard. The first ones have the flow tables of TCP. */
static inline uint32_t lb_service_udp_worker(const struct lb_service *s)
{
	return s->workers_count - 1;
}

bool lb_service_has_udp_rules(const struct lb_config *config);
/* Whether <config> needs the kernel's program for UDP: to forward, or for its table. */
bool lb_service_udp_asks_for_graft(const struct lb_config *config);
/*
 * Lets the worker serve UDP, with the flows of the earlier daemon. <orderly>: that one has handed
 * them over. Call this when the workers run and listen, and the start cannot fail any more.
 */
void lb_service_adopt_udp(struct lb_service *s, bool orderly);
/* Brings UDP into service if a reload's <config> needs it. 0, or -errno after a message. */
int lb_service_add_udp(struct lb_service *s, const struct lb_config *config);
/* lb_udp_observe() for all UDP rules. Turn it off before the workers stop. */
void lb_service_observe_udp(struct lb_service *s, bool on);

#endif
