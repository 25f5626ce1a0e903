/* SPDX-License-Identifier: MIT */
/*
 * Keeps the host's table of connections (host/conntrack.h) right for a graft, from its first
 * forwarded packet until its port is free again. Any thread that has the entry.
 */
#ifndef LB_TCP_TABLE_CONNTRACK_H
#define LB_TCP_TABLE_CONNTRACK_H

#include <stdbool.h>
#include <stdint.h>

#include "tcp/table/entries.h"

/*
 * To be called before the program forwards the flow's packets. Conntrack sees only some of them
 * from then on, and would call those invalid.
 */
void lb_graft_conntrack_begin(const struct lb_graft *g);
/* To be called when our sockets are closed. */
void lb_graft_conntrack_leave(struct lb_grafts *grafts, uint32_t entry, uint64_t now_ns);
/*
 * Makes sure that conntrack knows leg <leg>'s connection, because we are about to send a packet of
 * our own there. True: the entry is not to stay, and the caller calls lb_conntrack_forget().
 */
bool lb_graft_conntrack_expect(const struct lb_graft *g, unsigned int leg);
/*
 * Renews the held entries of a flow without a session. To be called now and then. True when they
 * were due.
 */
bool lb_graft_conntrack_renew(struct lb_grafts *grafts, uint32_t entry, uint64_t now_ns);
/* To be called when both peers have closed or one has reset: the firewall counts it no longer. */
void lb_graft_conntrack_over(struct lb_grafts *grafts, uint32_t entry);
/* To be called when a flow without a session is removed, before its port is free. */
void lb_graft_conntrack_end(struct lb_grafts *grafts, uint32_t entry);

#endif
