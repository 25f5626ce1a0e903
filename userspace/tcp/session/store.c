/* SPDX-License-Identifier: MIT */
/* See snapshot.h. This file must never change a flow. */
#include "flow/snapshot.h"

#include <linux/sockios.h>
#include <linux/tcp.h>
#include <sys/ioctl.h>

#include <lb/graft.h>

#include "tcp/session/session.h"
#include "tcp/sockets/sockmap/sockmap.h"
#include "tcp/table/close.h"
#include "tcp/table/entries.h"
#include "tcp/table/record.h"
#include "tcp/table/repair.h"
#include "udp/report.h"

/* --- sessions --------------------------------------------------------------------------------- */

uint64_t lb_snapshot_id(const struct lb_session *s)
{
	return lb_flow_id(&s->client, s->accept_ns);
}

static enum lb_flow_state snapshot_state_of(const struct lb_session *s)
{
	if (s->carrying)
		return LB_FLOW_CARRIED;
	if (s->waiting || s->slot == LB_SLOT_AWAITED)
		return LB_FLOW_QUEUED;
	return s->backend ? LB_FLOW_CONNECTING : LB_FLOW_OPENING;
}

static uint64_t snapshot_queued(int fd, unsigned long which)
{
	int bytes = 0;

	return ioctl(fd, which, &bytes) || bytes < 0 ? 0 : (uint64_t)bytes;
}

/*
 * Returns the bytes of direction <d> that the daemon holds, and those in the queues of its sockets.
 */
static uint64_t snapshot_backlog(const struct lb_pair *p, unsigned int d)
{
	const struct lb_direction *dir = &p->dir[d];
	uint64_t ours = dir->piped + (dir->held ? dir->held_end - dir->held_at : 0);

	/* Once a FIN has come, SIOCINQ counts it as a byte for ever. */
	if (!dir->eof)
		ours += snapshot_queued(p->leg[d].watch.fd, SIOCINQ);
	return ours + snapshot_queued(p->leg[d ^ 1].watch.fd, SIOCOUTQ);
}

/*
 * Whether the client has sent payload and the backend has not sent any since. <silent_ms>, by leg,
 * is the time since the socket last received data. That may have been TLS's own messages, and data
 * that skips TCP is missing in it.
 */
static bool snapshot_awaits_answer(const struct lb_pair *p, const uint32_t silent_ms[2])
{
	if (!p->carrier->bytes(p, LB_LEG_CLIENT))
		return false;
	if (p->carrier == &lb_sockmap) {
		uint64_t up = lb_sockmap_load(&lb_sockmap_gate(p, LB_LEG_CLIENT)->last_ns);
		uint64_t down = lb_sockmap_load(&lb_sockmap_gate(p, LB_LEG_BACKEND)->last_ns);

		/* The program does not see the backend's bytes of a flow that is client_only. */
		if (!p->sockmap.client_only && (up || down))
			return up > down;
	}
	if (p->read_last && (p->carrier != &lb_sockmap || !p->sockmap.client_only))
		return p->read_last == LB_LEG_CLIENT + 1;
	return silent_ms[LB_LEG_CLIENT] < silent_ms[LB_LEG_BACKEND];
}

void lb_snapshot_ask(const struct lb_session *s, struct lb_flow_snapshot *ret)
{
	const struct lb_pair *p = &s->pair;
	uint32_t silent_ms[2];

	ret->busy = true;
	if (!s->carrying)
		return;
	for (unsigned int i = 0; i < 2; i++) {
		struct tcp_info info;

		if (lb_graft_socket_info(p->leg[i].watch.fd, &info))
			return;
		ret->leg[i].rtt_us = info.tcpi_rtt;
		ret->leg[i].retransmissions = info.tcpi_total_retrans;
		silent_ms[i] = info.tcpi_last_data_recv;
	}
	for (unsigned int d = 0; d < 2; d++)
		ret->backlog[d] = snapshot_backlog(p, d);
	ret->has_legs = true;
	ret->busy = ret->backlog[0] || ret->backlog[1] || !p->carrier->clean(p) ||
		    (p->dir[LB_LEG_CLIENT].eof && !p->dir[LB_LEG_BACKEND].eof) ||
		    snapshot_awaits_answer(p, silent_ms);
}

void lb_snapshot_take(const struct lb_session *s, struct lb_flow_snapshot *ret)
{
	const struct lb_pair *p = &s->pair;

	*ret = (struct lb_flow_snapshot){
		.id = lb_snapshot_id(s),
		.rule = s->route->config->name,
		.of = s->route->of ? s->route->of->config->name : NULL,
		.backend = s->backend ? s->backend->config->addr : NULL,
		.backend_name = s->backend ? lb_backend_name(s->backend) : NULL,
		.client = s->client,
		.state = snapshot_state_of(s),
		.carrier = LB_CARRIER_NONE,
		.why = lb_session_why(s),
		.worker = s->env->carrier.worker,
		.accept_ns = s->accept_ns,
		.last_ns = s->accept_ns,
	};
	if (!s->carrying)
		return;
	ret->carrier = lb_carrier_of(p);
	ret->last_ns = p->carrier->last_ns(p);
	if (ret->last_ns < s->connected_ns)
		ret->last_ns = s->connected_ns;
	for (unsigned int d = 0; d < 2; d++)
		ret->bytes[d] = p->carrier->bytes(p, d);
}

/* --- grafts ----------------------------------------------------------------------------------- */

static struct lb_graft *snapshot_graft_of(const struct lb_flow_env *env, uint32_t entry)
{
	return lb_graft_table_entry(env->carrier.grafts->table, entry);
}

uint64_t lb_snapshot_graft_id(const struct lb_flow_env *env, uint32_t entry)
{
	const struct lb_graft *g = snapshot_graft_of(env, entry);
	struct lb_addr client;

	lb_graft_client(g, &client);
	return lb_flow_id(&client, g->accept_ns);
}

/* Returns the bytes that one side has sent and the other side has not acknowledged yet. */
static uint64_t snapshot_under_way(const struct lb_graft *g, unsigned int d)
{
	uint32_t sent = __atomic_load_n(&g->leg[d].seq_end, __ATOMIC_RELAXED);
	uint32_t acked = __atomic_load_n(&g->leg[d ^ 1].ack_max, __ATOMIC_RELAXED);
	int32_t bytes = (int32_t)(sent + g->leg[d].seq_shift - acked);

	return bytes > 0 ? (uint64_t)bytes : 0;
}

void lb_snapshot_take_graft(const struct lb_flow_env *env, uint32_t entry,
			    struct lb_flow_snapshot *ret)
{
	const struct lb_graft_owner *owner = lb_grafts_owner(env->carrier.grafts, entry);
	const struct lb_graft *g = snapshot_graft_of(env, entry);

	*ret = (struct lb_flow_snapshot){
		.id = lb_snapshot_graft_id(env, entry),
		.rule = owner->rule ? owner->rule->config->name : "-",
		.of = owner->rule && owner->rule->of ? owner->rule->of->config->name : NULL,
		.backend = owner->backend ? owner->backend->config->addr : NULL,
		.backend_name = owner->backend ? lb_backend_name(owner->backend) : NULL,
		.state = LB_FLOW_CARRIED,
		.carrier = lb_graft_carrier(g),
		.why = lb_graft_why(g),
		.worker = env->carrier.worker,
		.accept_ns = g->accept_ns,
		.last_ns = lb_graft_last_data_ns(g),
	};
	lb_graft_client(g, &ret->client);
	for (unsigned int d = 0; d < 2; d++) {
		ret->bytes[d] = __atomic_load_n(&g->leg[d].bytes, __ATOMIC_RELAXED);
		ret->backlog[d] = snapshot_under_way(g, d);
	}
	ret->busy = lb_graft_is_busy(g);
}

/* --- UDP -------------------------------------------------------------------------------------- */

void lb_snapshot_take_udp(const struct lb_flow_env *env, struct lb_udp_entry *e,
			  struct lb_flow_snapshot *ret)
{
	const struct lb_udp_view v = lb_udp_view(e);

	*ret = (struct lb_flow_snapshot){
		.id = lb_flow_id(&v.peer[LB_LEG_CLIENT], v.begin_ns),
		.rule = v.rule->config->name,
		.backend = v.backend->config->addr,
		.backend_name = lb_backend_name(v.backend),
		.client = v.peer[LB_LEG_CLIENT],
		.state = LB_FLOW_CARRIED,
		.carrier = v.carrier,
		.why = v.why,
		.worker = env->carrier.worker,
		.accept_ns = v.begin_ns,
		.last_ns = v.last_ns,
		.bytes = {v.bytes[0], v.bytes[1]},
		.udp = true,
		.datagrams = {v.datagrams[0], v.datagrams[1]},
	};
}
