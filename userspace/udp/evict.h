/* SPDX-License-Identifier: MIT */
/*
 * Ends idle flows that had a single exchange, when ports, descriptors or the table run out. The
 * visits queue such flows, so finding the oldest needs no search. A queued flow has been silent for
 * `udp.rest_ms`, so its port needs no further rest. Each shard evicts only its own flows.
 */
#ifndef LB_UDP_EVICT_H
#define LB_UDP_EVICT_H

#include "udp/internal.h"

/* Sets u->evict. Returns 0 or -ENOMEM. */
int lb_udp_evict_new(struct lb_udp *u);
/* Does nothing without u->evict. */
void lb_udp_evict_free(struct lb_udp *u);

/* Whether <f> has had one question, or two together, and no more answers than that. */
bool lb_udp_is_single_exchange(const struct lb_udp_flow *f);
/* Call this about once a second for each open flow. */
void lb_udp_evict_visit(struct lb_udp_entry *e);
/* Queues the flows of an earlier daemon, before their first visit. */
void lb_udp_evict_adopt(struct lb_udp *u);
/* Takes <e> out of the queues, until its next visit. */
void lb_udp_evict_spare(struct lb_udp_entry *e);

/* Like lb_udp_entry_take(), but it takes the entry of a flow. NULL: no flow may be evicted. */
struct lb_udp_entry *lb_udp_evict_for_entry(struct lb_udp *u);
/* Like lb_udp_ports_draw(), but it takes the port of a flow between the same addresses. */
struct lb_udp_port *lb_udp_evict_for_port(struct lb_udp *u, struct lb_udp_key *key, uint32_t entry);
/*
 * Whether <u> seems to have a flow to evict: with <key>, one between the same addresses. Any
 * shard's thread.
 */
bool lb_udp_evict_has_any(const struct lb_udp *u, const struct lb_udp_key *key);

#endif
