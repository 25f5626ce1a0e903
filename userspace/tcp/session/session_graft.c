/* SPDX-License-Identifier: MIT */
/*
 * See session_graft.h. While the sockets of a grafted flow are being closed, which takes some 20
 * ms, no event tells the session that its peers have closed. The program reports that to the flow
 * table. So the flow table gives up the session's slots in the limits (lb_grafts_release_slots()).
 */
#include "tcp/session/session_graft.h"

#include <sys/param.h>

#include <lb/graft.h>

#include "backend/source/ports.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "tcp/session/returned.h"
#include "tcp/session/route_stage.h"
#include "tcp/table/away.h"
#include "tcp/table/check/report.h"
#include "tcp/table/entries.h"
#include "tcp/table/record.h"
#include "tcp/table/table.h"

/*
 * Gives up the session's slots in the connection limits. Runs in the flow table's thread or in the
 * session's own; the session cannot end meanwhile.
 */
static void graft_release_slots(struct lb_graft_slots *slots)
{
	struct lb_session *s = lb_container_of(slots, struct lb_session, lent);

	lb_slots_vacate(&s->slots, &s->client);
}

void lb_session_lend_slots(struct lb_session *s)
{
	const struct lb_pair *p = &s->pair;

	s->lent.release = graft_release_slots;
	lb_grafts_lend_slots(s->env->carrier.grafts, p->graft.entry, &s->lent);
	/* If the program has reported the flow's end before, no slots could be given up yet. */
	if (lb_graft_is_over(lb_grafts_entry(p)))
		lb_grafts_release_slots(s->env->carrier.grafts, p->graft.entry);
}

void lb_session_take_slots_back(struct lb_session *s)
{
	if (s->pair.carrier == &lb_graft)
		lb_grafts_lend_slots(s->env->carrier.grafts, s->pair.graft.entry, NULL);
}

/* Microseconds from accept to connected, UINT32_MAX at most. */
static uint32_t graft_connected_us(const struct lb_session *s)
{
	uint64_t us = (s->connected_ns - s->accept_ns) / 1000;

	return us < UINT32_MAX ? (uint32_t)us : UINT32_MAX;
}

/* Records what the next daemon has to know about the flow if this daemon is killed. */
static void graft_record(const struct lb_session *s, struct lb_graft *g)
{
	g->connect_us = (uint32_t)((s->connected_ns - s->try_ns) / 1000);
	g->leg[LB_LEG_BACKEND].start.connected_us = graft_connected_us(s);
	g->tries = (uint8_t)MIN(s->tries, UINT8_MAX);
	g->rule_hash = lb_hash_name(s->served_by->config->name);
	if (s->nat_why != LB_WHY_CONFIGURED)
		lb_graft_set_why(g, (enum lb_why)s->nat_why);
	if (s->client_named)
		lb_graft_set_client(g, &s->client);
	/* Written last: a value other than 0 says that the record is complete. */
	__atomic_store_n(&g->accept_ns, s->accept_ns, __ATOMIC_RELEASE);
}

void lb_session_on_promoted(struct lb_pair *p, const struct lb_carrier *to)
{
	struct lb_session *s = lb_container_of(p, struct lb_session, pair);

	lb_session_count_bytes(s);
	lb_count(&lb_session_counters(s)->promotions[to->id], 1);
	if (to != &lb_graft)
		return;
	graft_record(s, lb_grafts_entry(p));
	/* The program has forwarded packets for some microseconds already. */
	lb_session_lend_slots(s);
}

void lb_session_report_stall(const struct lb_session *s)
{
	lb_graft_report_stall(s->env->carrier.grafts, lb_grafts_entry(&s->pair), s->served_by,
			      s->backend, LB_GRAFT_UNFINISHED,
			      lb_loop_now_ns(s->env->carrier.loop));
}

static void graft_keep(struct lb_session *s)
{
	struct lb_failed_tries *tries = LB_TAKE_PTR(s->failed_tries);

	*lb_grafts_owner(s->env->carrier.grafts, s->pair.graft.entry) =
		(struct lb_graft_owner){.slots = lb_slots_move(&s->slots),
					.ports = lb_ports_hold(s->pair.ports),
					.failed_tries = tries,
					.counted = true};
	lb_grafts_keep_sni(s->env->carrier.grafts, s->pair.graft.entry, LB_TAKE_PTR(s->sni));
	lb_returned_grafted(s);
	lb_grafts_count_kept(s->env->carrier.grafts);
}

/*
 * Leaves the flow to the daemon that is about to take over, which finds it in the kernel's table
 * and counts it.
 */
static void graft_hand_on(struct lb_session *s)
{
	struct lb_flows_away *away = s->env->carrier.grafts->away;
	struct lb_flow_away flow = {.ports = lb_ports_hold(s->pair.ports)};

	lb_account_open(&s->env->account, s->rule, -1);
	lb_flows_away_add(away, s->pair.graft.entry, lb_slots_split(&s->slots), &s->client);
	flow.slots = lb_slots_move(&s->slots);
	flow.failed_tries = LB_TAKE_PTR(s->failed_tries);
	flow.sni = LB_TAKE_PTR(s->sni);
	lb_flows_away_keep(away, s->pair.graft.entry, flow);
	lb_route_exit(s);
}

/*
 * Leaves the flow to the flow table. The flow lives on as a graft, and still counts as active, here
 * and with its backend.
 */
void lb_session_on_left(struct lb_pair *p, struct lb_graft *g)
{
	struct lb_session *s = lb_container_of(p, struct lb_session, pair);
	struct lb_flow_env *env = s->env;

	lb_session_count_bytes(s);
	lb_session_take_slots_back(s);
	s->closed = true;
	lb_carrier_quiesce(p);
	lb_timer_stop(env->carrier.loop, &s->timer);
	g->first_counted = s->first_counted;
	g->counted_bytes[0] = s->counted_bytes[0];
	g->counted_bytes[1] = s->counted_bytes[1];
	if (lb_grafts_are_lent(env->carrier.grafts))
		graft_hand_on(s);
	else
		graft_keep(s);
	/* From now on, the entry belongs to the flow table. */
	__atomic_store_n(&g->owner, LB_GRAFT_KEPT, __ATOMIC_RELEASE);
	lb_session_let_go(s);
}
