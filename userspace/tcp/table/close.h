/* SPDX-License-Identifier: MIT */
/*
 * Tells which grafted flows are idle, and ends a grafted flow in good order: both peers get a FIN,
 * so their programs can still read what their kernels hold for them. A reset might destroy that
 * data. lb_flow_table_close() does all of it.
 */
#ifndef LB_TCP_TABLE_CLOSE_H
#define LB_TCP_TABLE_CLOSE_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/graft.h>

#include "tcp/table/entries.h"

/*
 * Whether the flow is busy, or may be: data is not acknowledged, a window is closed, or the client
 * waits for an answer. Such a flow is not idle, however long it is silent. Any thread.
 */
bool lb_graft_is_busy(const struct lb_graft *g);

/* One of the two sockets with which the daemon closes a grafted flow, and its connection. */
struct lb_graft_end {
	struct lb_tuple tuple;
	int fd;
};

/*
 * Creates a socket of ours in front of each peer of a living flow. Returns:
 *  - 0: the program no longer forwards the flow. The caller logs the flow, then calls
 *    lb_graft_close_ends().
 *  - -EBUSY: a peer has yet to take data, and the flow goes on.
 *  - -EAGAIN: data has just moved, and the flow goes on.
 *  - another -errno: this host lacks something, and the flow goes on.
 *  - 1: data has moved and a byte was lost. The caller resets the flow.
 */
int lb_graft_close_begin(struct lb_grafts *grafts, uint32_t entry, struct lb_graft_end ends[2]);
/* Closes both sockets, which sends each peer a FIN. */
void lb_graft_close_ends(const struct lb_graft_end ends[2]);

#endif
