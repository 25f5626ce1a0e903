/* SPDX-License-Identifier: MIT */
/*
 * Resets the peers of flows. A stale entry (lb/catch_up.h) lacks the numbers that its peers would
 * accept. So they get a probe too, and the stack resets their answers. Nodes drop such packets
 * while flows move between them, so that is repeated twice. One thread.
 */
#ifndef LB_TCP_TABLE_RESET_H
#define LB_TCP_TABLE_RESET_H

#include <lb/graft.h>

#include "kernel/graft/table.h"
#include "loop/loop.h"

struct lb_stale_reset;

struct lb_stale_resets {
	struct lb_graft_table *table;
	struct lb_loop *loop;
	struct lb_timer timer;
	struct lb_stale_reset *queue; /* NULL until the first one */
	uint32_t first, count;
};

/* *r is all zero before. */
void lb_stale_resets_init(struct lb_stale_resets *r, struct lb_graft_table *table,
			  struct lb_loop *loop);
/*
 * To be called while the entry still has its keys. A peer behind a veth answers a probe at once,
 * and the probe's own socket would swallow that answer. The program sees it first, and catches up.
 */
void lb_stale_resets_prepare(const struct lb_graft *g);
/* Resets the peers on <legs>, a bit for each. */
void lb_stale_resets_send(struct lb_stale_resets *r, const struct lb_graft *g, unsigned int legs);
/* Gives up the repetitions. Afterwards no timer is armed. */
void lb_stale_resets_stop(struct lb_stale_resets *r);

#endif
