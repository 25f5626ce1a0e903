/* SPDX-License-Identifier: MIT */
/* Everything that leaves the membership: datagrams, and events for its owner. See member.h. */
#include "cluster/member_state.h"

void member_begin(struct lb_membership *g, struct lb_wire_out *out, enum lb_wire_kind kind,
		  uint64_t target, uint32_t seq)
{
	struct lb_wire_head head = {
		.kind = kind,
		.seq = seq,
		.sender = g->self->id,
		.incarnation = g->self->incarnation,
		.target = target,
	};

	lb_wire_begin(out, &head);
}

void member_emit(struct lb_membership *g, const struct lb_addr *to, const struct lb_wire_out *out)
{
	g->counts.sent++;
	g->counts.sent_bytes += out->len;
	g->params.ops->send(g->params.arg, to, out->bytes, out->len);
}

void member_send(struct lb_membership *g, const struct lb_addr *to, struct lb_wire_out *out)
{
	member_fill(g, out);
	member_emit(g, to, out);
}

void member_view(const struct lb_membership *g, const struct member *m, struct lb_member_view *ret)
{
	*ret = (struct lb_member_view){
		.id = m->id,
		.incarnation = m->incarnation,
		.name = m->name,
		.version = m->version,
		.addr = &m->addr,
		.config_hash = m->config_hash,
		.state = (enum lb_member_state)m->state,
		.rtt_us = m->rtt_us,
		.since_ms = (g->now_us - m->since_us) / 1000,
		.self = m == g->self,
	};
}

void member_event(struct lb_membership *g, const struct member *m, enum lb_member_event event)
{
	struct lb_member_view v;

	member_view(g, m, &v);
	g->params.ops->changed(g->params.arg, &v, event);
}

void member_note_twin(struct lb_membership *g, const struct lb_addr *addr)
{
	g->counts.twins++;
	if (g->params.ops->twin)
		g->params.ops->twin(g->params.arg, addr);
}
