/* SPDX-License-Identifier: MIT */
/*
 * Counts a flow without a session: towards the connection limits of its rule, backend and client,
 * and in lb_grafts.kept. The flow table's thread alone calls these functions. The active
 * flows of a rule are counted by account.h, which stops to count a flow when it has ended.
 */
#ifndef LB_TCP_TABLE_LIMITS_H
#define LB_TCP_TABLE_LIMITS_H

#include "tcp/table/table.h"

/*
 * Begins to count the graft <entry>, and fills in its owner. Its connections exist already, so no
 * limit refuses it. <rule> and <backend> are NULL when they no longer exist.
 */
void lb_flow_table_enter(struct lb_flow_table *ft, uint32_t entry, const struct lb_rule *rule,
			 struct lb_backend *backend);
/*
 * Like lb_flow_table_enter(), for a flow that another daemon or the kernel began. Its rule is
 * found by the hash of its name. Its backend is found by the address, and is made again if it is in
 * no configuration any more. So it can still be named, and drained.
 */
void lb_flow_table_enter_unknown(struct lb_flow_table *ft, uint32_t entry);
/* Follows LB_FLOW_NEW_NAMES: the flow's rule may have another name, or be back. */
void lb_flow_table_follow_names(struct lb_flow_table *ft, uint32_t entry);
/*
 * Counts a flow for its client that has entered with lb_graft_owner.client_waits, and was claimed
 * from the path `nat` since. The client's count never has the flow twice.
 */
void lb_flow_table_inherit_client(struct lb_flow_table *ft, uint32_t entry);
/* Stops counting the graft, and drops the reference to its backend. */
void lb_flow_table_release(struct lb_flow_table *ft, uint32_t entry);

/*
 * Like lb_flow_table_release(), for a flow that another daemon has from now on (away.h). Returns
 * its vacated slots.
 */
struct lb_flow_slots lb_flow_table_release_away(struct lb_flow_table *ft, uint32_t entry);

/*
 * A graft gives up its slots in the limits when both peers have closed, before the flow is logged.
 * The reference to the backend stays.
 */
void lb_flow_table_release_limits(struct lb_flow_table *ft, uint32_t entry);
/*
 * Takes the slots again, because the flow lives on: what looked like its end was a forged packet,
 * or a reset that the other peer did not accept.
 */
void lb_flow_table_enter_limits(struct lb_flow_table *ft, uint32_t entry);

/* Counts an open flow for its client, if its rule has such a limit and does not count it yet. */
void lb_flow_table_count_client(struct lb_flow_table *ft, uint32_t entry);

#endif
