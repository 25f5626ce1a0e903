/* SPDX-License-Identifier: MIT */
/*
 * The daemon's side of flows that began in the kernel (lb/nat.h): it logs and counts those that
 * have ended there, and takes over those that go on. From then on the flow table keeps them like
 * every graft. This part also gives the program entries of the table, and tells passive health
 * about backends that refuse connections.
 */
#ifndef LB_TCP_NAT_FLOWS_H
#define LB_TCP_NAT_FLOWS_H

#include <stdbool.h>
#include <stdint.h>

#include "tcp/nat/backends.h"
#include "tcp/table/table.h"

struct lb_nat_flows;

/* To be called before any worker runs. The arguments must live longer. Returns 0 or -ENOMEM. */
int lb_nat_flows_new(struct lb_nat_flows **ret, struct lb_nat *nat,
		     struct lb_nat_backends *backends, struct lb_grafts *grafts);
void lb_nat_flows_free(struct lb_nat_flows **flows);

/* --- in the thread of the worker that keeps the flow table, or before it runs ----------------- */

/* Returns <f> as the source of a flow table's flows; NULL for NULL. */
struct lb_flow_source *lb_nat_flows_source(struct lb_nat_flows *f);
/* Begins to work for <table>, whose source <f> is. Returns 0 or -errno. */
int lb_nat_flows_start(struct lb_nat_flows *f, struct lb_flow_table *table,
		       struct lb_account *account);
/*
 * Leaves the path alone, so that another daemon can have it. Harmless when it has stopped, and for
 * NULL. Call lb_nat_flows_read() before if this daemon has served.
 */
void lb_nat_flows_stop(struct lb_nat_flows *f);

/* These functions may be called with NULL. */

/* Counts and logs all flows that have ended, and warns of flows that were lost. */
void lb_nat_flows_read(struct lb_nat_flows *f);
/*
 * Gives all established flows to the flow table, before another daemon gets them: it may
 * be of an older version, which knows nothing of this path. The limits here go on counting those
 * that are just being opened.
 */
void lb_nat_flows_lend(struct lb_nat_flows *f);

#endif
