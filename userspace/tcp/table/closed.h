/* SPDX-License-Identifier: MIT */
/*
 * Ends conntrack's entries of clients whose connections are over, many with one system call.
 * `ct count` and connlimit count a connection until then. One thread.
 */
#ifndef LB_TCP_TABLE_CLOSED_H
#define LB_TCP_TABLE_CLOSED_H

#include "host/conntrack.h"
#include "kernel/graft/table.h"
#include "loop/loop.h"

struct lb_closed_client {
	struct lb_tuple tuple; /* of the client's packets */
	uint32_t entry;        /* it may have another flow by now */
	uint64_t accept_ns;    /* tells the flow from those */
};

struct lb_closed_clients {
	struct lb_graft_table *table;
	struct lb_loop *loop;
	struct lb_closed_client all[LB_CONNTRACK_BATCH];
	size_t count;
	/* New connections whose entries the last flush may have ended by mistake. */
	struct lb_tuple doubtful[2 * LB_CONNTRACK_BATCH];
	size_t doubtful_count;
	struct lb_timer repair;
};

/* *c is all zero before. */
void lb_closed_clients_init(struct lb_closed_clients *c, struct lb_graft_table *table,
			    struct lb_loop *loop);
/* Call lb_closed_clients_flush() after the last one, in the same event-loop iteration. */
void lb_closed_clients_add(struct lb_closed_clients *c, const struct lb_closed_client *client);
void lb_closed_clients_flush(struct lb_closed_clients *c);
/* Does at once what is left to do. Afterwards no timer is armed. */
void lb_closed_clients_stop(struct lb_closed_clients *c);

#endif
