/* SPDX-License-Identifier: MIT */
/* See survival.h. A flow must never count as surviving before the heir has its copy. */
#include "service/survival.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "cluster/copies/copies.h"
#include "cluster/passing/passing.h"
#include "config/shared.h"
#include "flow/visit.h"
#include "service/cluster.h"
#include "service/internal.h"

bool lb_is_conversation(const struct lb_flow_ref *f, const struct lb_flow_snapshot *snapshot)
{
	return f->rule && f->rule->config->udp.answers == LB_ANSWERS_ANY &&
	       !f->rule->config->udp.per_datagram && snapshot->datagrams[LB_LEG_BACKEND];
}

enum lb_risk lb_risk_of(const struct lb_config *config, const struct lb_flow_ref *f,
			const struct lb_flow_snapshot *snapshot)
{
	const struct lb_flow_store_ops *ops = f->store->ops;
	const bool is_session = ops == &lb_session_store_ops;
	struct lb_addr own = snapshot->listener;

	if (!is_session && ops->can_copy && ops->can_copy(f))
		return LB_RISK_NOT_COPIED;
	lb_addr_unmap(&own);
	if (!lb_config_is_shared(config, &own))
		return LB_RISK_OWN_ADDRESS;
	if (is_session)
		return LB_RISK_SOCKETS;
	if (snapshot->udp && !lb_is_conversation(f, snapshot))
		return LB_RISK_EXCHANGE;
	return lb_config_has_heir(config) ? LB_RISK_NO_SOURCE : LB_RISK_NO_HEIR;
}

static uint64_t survival_acknowledged(const struct lb_survival *r, uint64_t most)
{
	return *r->copies.effective_heir ? MIN(r->copies.acknowledged, most) : 0;
}

static void survival_add_peer(void *arg, const struct lb_member_view *m)
{
	struct lb_survival *r = arg;
	struct lb_survival_peer *peer = &r->peers[r->peers_count];
	uint32_t i = 0;

	while (i < r->passing.peers_count && r->passing.peers[i].id != m->id)
		i++;
	if (i == r->passing.peers_count || r->peers_count == LB_PASSING_PEERS)
		return;
	r->peers_count++;
	(void)snprintf(peer->name, sizeof(peer->name), "%s", m->name);
	peer->alive = m->state == LB_MEMBER_ALIVE;
	peer->passing = r->passing.peers[i];
	for (i = 0; i < r->copies.peers_count; i++)
		if (r->copies.peers[i].id == m->id)
			peer->copies = r->copies.peers[i];
}

struct lb_survival *lb_survival_report(struct lb_service *s)
{
	struct lb_survival *r = s->withdrawal ? calloc(1, sizeof(*r)) : NULL;
	uint64_t flows = lb_service_flows(s);
	struct lb_gossip_report members;

	if (!r)
		return NULL;
	lb_copies_report(s->copies, &r->copies);
	lb_passing_report(s->passing, &r->passing);
	lb_gossip_look(lb_cluster_gossip(s->cluster), &members, survival_add_peer, r);
	r->survive = survival_acknowledged(r, flows);
	r->risks[LB_RISK_OLD_DAEMON] = s->before.flows;
	r->at_risk = flows - r->survive + r->risks[LB_RISK_OLD_DAEMON];
	return r;
}

struct census {
	const struct lb_config *config;
	uint64_t *risks; /* atomic */
};

static void survival_count_flow(void *arg, const struct lb_flow_ref *f)
{
	const struct census *c = arg;
	struct lb_flow_snapshot snapshot;

	lb_flow_snapshot(f, &snapshot);
	__atomic_fetch_add(&c->risks[lb_risk_of(c->config, f, &snapshot)], 1, __ATOMIC_RELAXED);
}

void lb_survival_explain(struct lb_service *s, struct lb_survival *r)
{
	struct census c = {.config = s->config, .risks = r->risks};

	lb_flows_visit(&s->limits.stores,
		       (struct lb_flow_visitor){.visit = survival_count_flow, .arg = &c});
	r->survive = survival_acknowledged(r, r->risks[LB_RISK_NOT_COPIED]);
	r->risks[LB_RISK_NOT_COPIED] -= r->survive;
	if (!*r->copies.effective_heir) {
		r->risks[LB_RISK_NO_HEIR] += r->risks[LB_RISK_NOT_COPIED];
		r->risks[LB_RISK_NOT_COPIED] = 0;
	}
	r->at_risk = 0;
	for (enum lb_risk i = 0; i < LB_RISK_MAX_; i++)
		r->at_risk += r->risks[i];
}
