/* SPDX-License-Identifier: MIT */
/*
 * What this daemon keeps of flows that another daemon has. During an upgrade, this daemon lends its
 * grafted flows before the other one accepts clients. Until then, and for the clients that still
 * wait in its queues, the limits here must count the flows that are away. Their local ports stay
 * taken and their clients stay sticky. If the upgrade fails, each flow comes back to the rule and
 * the backend that it had: names and addresses do not tell these apart from others.
 */
#ifndef LB_TCP_TABLE_AWAY_H
#define LB_TCP_TABLE_AWAY_H

#include <stdint.h>

#include "loop/loop.h"
#include "rule/rule.h"
#include "tcp/table/entries.h"
#include "tcp/table/shard.h"

struct lb_flows_away;

/* A flow that is away. It holds references like lb_graft_owner, but no slots. Any may be NULL. */
struct lb_flow_away {
	LB_FLOW_SLOTS(rule); /* vacated; <rule> is valid only while <backend> is held */
	struct lb_ports *ports;
	struct lb_failed_tries *failed_tries;
	char *sni;
	bool is_cut; /* the daemon has wanted to end the flow meanwhile, for <reason> */
	enum lb_reason reason;
};

/* Drops the references that <flow> still has. */
void lb_flow_away_fini(struct lb_flow_away *flow);

/* <loop> is that of the first flow table, whose thread looks for flows that have ended. */
int lb_flows_away_new(struct lb_flows_away **ret, struct lb_grafts *grafts, struct lb_loop *loop);
/* Gives back all slots. */
void lb_flows_away_free(struct lb_flows_away **away);

/* Keeps <slots> until graft <entry> ends. <client> may be NULL if it has none. Any thread. */
void lb_flows_away_add(struct lb_flows_away *away, uint32_t entry, struct lb_flow_slots slots,
		       const struct lb_addr *client);

/* Keeps <flow> for graft <entry>, with the caller's references. Any thread. */
void lb_flows_away_keep(struct lb_flows_away *away, uint32_t entry, struct lb_flow_away flow);
/* Sets <is_cut> of the flow that is kept for <entry>, if <which> has its rule or its backend. */
void lb_flows_away_cut(struct lb_flows_away *away, uint32_t entry, const struct lb_flows *which,
		       enum lb_reason reason);
/*
 * Returns what was kept for <entry>, with its references. If the flow has left the table, its port
 * is freed and the result is empty. The flow table's thread, when no session lends flows any more.
 */
struct lb_flow_away lb_flows_away_take(struct lb_flows_away *away, uint32_t entry);
/* From now on, gives back the slots of flows that have ended. The first table's thread. */
void lb_flows_away_watch(struct lb_flows_away *away);
/*
 * The flows of <shard> are here again, and counted anew. Each flow table calls this in its thread,
 * and the last one gives back all slots.
 */
void lb_flows_away_return(struct lb_flows_away *away, struct lb_shard shard);

#endif
