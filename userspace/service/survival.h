/* SPDX-License-Identifier: MIT */
/*
 * Tells which flows would survive if this node failed now, and why the others would not. Any thread
 * but a worker's, and the service is held, if nothing else is said.
 */
#ifndef LB_SERVICE_SURVIVAL_H
#define LB_SERVICE_SURVIVAL_H

#include "cluster/copies/report.h"
#include "cluster/passing/report.h"
#include "flow/store.h"

struct lb_config;
struct lb_service;

enum lb_risk {
#define LB_RISK(symbol, word, help) LB_RISK_##symbol,
#include "service/risks.def"
#undef LB_RISK
	LB_RISK_MAX_
};

/*
 * Returns why the visited flow <f> would end with this node. LB_RISK_NOT_COPIED stands for all
 * flows that another node could continue: only the copies know which of them the heir has. The
 * flow's worker.
 */
enum lb_risk lb_risk_of(const struct lb_config *config, const struct lb_flow_ref *f,
			const struct lb_flow_snapshot *snapshot);
/* Whether the client of a UDP flow may need its backend again. The flow's worker. */
bool lb_is_conversation(const struct lb_flow_ref *f, const struct lb_flow_snapshot *snapshot);

/* Another node, as membership, passing and copies know it. */
struct lb_survival_peer {
	char name[LB_WIRE_NAME_MAX];
	bool alive; /* its daemon; its kernel may be reachable without one */
	struct lb_passing_peer_report passing;
	struct lb_copies_peer_report copies;
};

struct lb_survival {
	uint64_t survive, at_risk;
	uint64_t risks[LB_RISK_MAX_]; /* only after lb_survival_explain(); their sum is <at_risk> */
	struct lb_copies_report copies;
	struct lb_passing_report passing;
	uint32_t peers_count;
	struct lb_survival_peer peers[LB_PASSING_PEERS]; /* only so many take part */
};

/*
 * Reads what the parts have counted, and visits no flow. Free the result with free(3). NULL: the
 * node has no shared addresses, or there is no memory.
 */
struct lb_survival *lb_survival_report(struct lb_service *s);
/* Visits all flows to fill in <risks>, and corrects the two sums. */
void lb_survival_explain(struct lb_service *s, struct lb_survival *report);

#endif
