/* SPDX-License-Identifier: MIT */
/*
 * The daemon's side of flows that began in the kernel (lb/nat.h): it logs and counts those that
 * have ended there, and takes over those that go on. From then on the flow table keeps them like
 * every graft. This part also gives the program pairs of the table, and tells passive health about
 * backends that refuse connections.
 */
#ifndef LB_NAT_FLOWS_H
#define LB_NAT_FLOWS_H

#include <stdbool.h>
#include <stdint.h>

#include "flowtable/table.h"
#include "kernel/nat/nat.h"

struct lb_nat_flows;

/* To be called before any worker runs. Both arguments must live longer. Returns 0 or -ENOMEM. */
int lb_nat_flows_new(struct lb_nat_flows **ret, struct lb_nat *nat, struct lb_grafts *grafts);
/*
 * Lets go of all backends. To be called when no worker runs any more, and while the rules still
 * exist. Does nothing for NULL inside.
 */
void lb_nat_flows_free(struct lb_nat_flows **flows);

/* --- backends --------------------------------------------------------------------------------- */

/*
 * Gives <b>, a backend of <rule>, an entry that it shares with the program (lb_select_set_nat()).
 * If an earlier daemon had an entry for a rule of this name and for this address, it is that one,
 * so that the flows of then still count towards the limit. The caller fills in the own addresses
 * (lb_nat_backend.source) after this. Returns 0 with *index, or -errno. Any thread, without a
 * pool's lock.
 */
int lb_nat_flows_add_backend(struct lb_nat_flows *f, const struct lb_rule *rule,
			     struct lb_backend *b, uint32_t *index);
/*
 * The program must not pick <index> any more. The entry becomes free some seconds after its last
 * flow has ended; until then it holds a reference to the backend. Any thread, without a pool's
 * lock.
 */
void lb_nat_flows_remove_backend(struct lb_nat_flows *f, uint32_t index);
/*
 * Number of established flows that only the program has: those that are a second old at most. 0
 * while another daemon has the path, and for NULL. Any thread.
 */
uint64_t lb_nat_flows_count(const struct lb_nat_flows *f);
/* Adds these flows to <active> of their rules. <sums> has <count> rules, by their index. */
void lb_nat_flows_add_active(const struct lb_nat_flows *f, struct lb_counters *sums, size_t count);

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

/* Counts and logs the flows that have ended since the last call. */
void lb_nat_flows_read(struct lb_nat_flows *f);
/*
 * Gives all established flows to the flow table, before another daemon gets them: it may
 * be of an older version, which knows nothing of this path. The limits here go on counting those
 * that are just being opened.
 */
void lb_nat_flows_lend(struct lb_nat_flows *f);

#endif
