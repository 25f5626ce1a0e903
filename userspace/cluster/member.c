/* SPDX-License-Identifier: MIT */
/*
 * The membership as a whole: its time, what it sends, and which function handles a received
 * message. See member.h. This file must never act on a datagram that is not valid from its first
 * byte to its last.
 */
#include "cluster/member.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "cluster/member_state.h"

/* Number of times per period that changes are sent. */
#define GOSSIPS 5u
/* Number of members that get the changes each time. */
#define FANOUT 3u

/* --- time ------------------------------------------------------------------------------------- */

/*
 * Advances g->now_us. A jump of the clock does not count, because no member had that time to
 * answer.
 */
static void member_advance(struct lb_membership *g, uint64_t clock_us)
{
	if (clock_us > g->clock_us + g->period_us) {
		g->counts.pauses++;
		member_health(g, 1);
	} else if (clock_us > g->clock_us) {
		g->now_us += clock_us - g->clock_us;
	}
	g->clock_us = clock_us;
}

static bool member_hears(const struct lb_membership *g, const struct member *m)
{
	return m->state <= LB_MEMBER_SUSPECT;
}

static void member_gossip(struct lb_membership *g)
{
	struct member *to[FANOUT];
	uint32_t n;

	if (!g->changes_count || g->now_us < g->gossip_due_us)
		return;
	g->gossip_due_us = g->now_us + g->period_us / GOSSIPS;
	n = member_pick(g, to, FANOUT, member_hears);
	for (uint32_t i = 0; i < n && g->changes_count; i++) {
		struct lb_wire_out out;

		member_begin(g, &out, LB_WIRE_GOSSIP, to[i]->id, 0);
		member_send(g, &to[i]->addr, &out);
	}
}

void lb_member_run(struct lb_membership *g, uint64_t now_us)
{
	member_advance(g, now_us);
	if (!g->leaving) {
		member_expire(g);
		member_probe_run(g);
		member_sync_run(g);
	}
	member_gossip(g);
}

static uint64_t member_earlier(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

uint64_t lb_member_due(const struct lb_membership *g)
{
	/*
	 * Run twice a period at least: a gap of more than a period looks like a jump of the clock.
	 */
	uint64_t due = g->now_us + g->period_us / 2;

	if (!g->leaving)
		due = member_earlier(due, member_earlier(member_probe_due(g), g->sync_due_us));
	if (g->changes_count || !lb_list_empty(&g->suspects))
		due = member_earlier(
			due, g->gossip_due_us > g->now_us
				     ? g->gossip_due_us
				     : g->now_us + (g->changes_count ? 0 : g->period_us / GOSSIPS));
	return g->clock_us + (due > g->now_us ? due - g->now_us : 0);
}

/* --- received messages ------------------------------------------------------------------------ */

static void member_answer(struct lb_membership *g, const struct lb_addr *from,
			  const struct lb_wire_head *head)
{
	switch (head->kind) {
	case LB_WIRE_PING:
		member_on_ping(g, from, head);
		break;
	case LB_WIRE_ACK:
		member_on_ack(g, head);
		break;
	case LB_WIRE_PING_REQ:
		member_on_ping_req(g, from, head);
		break;
	case LB_WIRE_NACK:
		member_on_nack(g, head);
		break;
	case LB_WIRE_SYNC:
		member_on_sync(g, from, head);
		break;
	case LB_WIRE_SYNC_REPLY:
		member_on_sync_reply(g, from, head);
		break;
	case LB_WIRE_GOSSIP:
	case LB_WIRE_KINDS:
		break;
	}
}

/* Hands the sections that are not about the membership to the callback. */
static void member_hand_on(struct lb_membership *g, const struct lb_wire_in *in)
{
	const struct lb_member_ops *ops = g->params.ops;

	for (unsigned int kind = LB_WIRE_SHARES; ops->section && kind < LB_WIRE_SECTIONS; kind++) {
		const struct lb_wire_bytes *s = &in->sections[kind];
		const struct member *m = s->bytes ? member_find(g, in->head.sender) : NULL;

		if (m && m->state <= LB_MEMBER_SUSPECT)
			ops->section(g->params.arg, m->id, kind, s->bytes, s->len);
	}
}

void lb_member_receive(struct lb_membership *g, uint64_t now_us, const struct lb_addr *from,
		       const uint8_t *bytes, size_t len)
{
	struct lb_wire_in in;
	struct lb_wire_update u;

	member_advance(g, now_us);
	if (g->leaving)
		return;
	if (lb_wire_open(&in, bytes, len)) {
		g->counts.malformed++;
		return;
	}
	if (in.head.sender == g->self->id) {
		/*
		 * A configured peer may be this node itself, which then gets its own datagrams.
		 * They have its own incarnation. Any other one is from another node with the same
		 * name.
		 */
		if (in.head.incarnation != g->self->incarnation &&
		    !lb_addr_equal(from, &g->self->addr))
			member_note_twin(g, from);
		return;
	}
	if (in.head.target && in.head.target != g->self->id) {
		g->counts.misdirected++;
		return;
	}
	g->counts.received++;
	while (lb_wire_next_update(&in, &u))
		member_hear(g, &u);
	member_hand_on(g, &in);
	member_answer(g, from, &in.head);
}

int lb_member_say(struct lb_membership *g, uint64_t id, enum lb_wire_section kind,
		  const uint8_t *bytes, size_t len)
{
	const struct member *m = member_find(g, id);
	struct lb_wire_out out;

	if (!m || m == g->self || m->state > LB_MEMBER_SUSPECT || g->leaving)
		return -ENOENT;
	member_begin(g, &out, LB_WIRE_GOSSIP, id, 0);
	if (!lb_wire_add_section(&out, kind, bytes, len))
		return -EMSGSIZE;
	member_emit(g, &m->addr, &out);
	return 0;
}

size_t lb_member_section_max(void)
{
	struct lb_wire_out out;

	lb_wire_begin(&out, &(struct lb_wire_head){.kind = LB_WIRE_GOSSIP});
	return lb_wire_bytes_left(&out);
}

/* --- configuration, leaving and creation ------------------------------------------------------ */

void lb_member_set_config(struct lb_membership *g, uint32_t config_hash)
{
	if (g->self->config_hash == config_hash || g->leaving)
		return;
	g->self->config_hash = config_hash;
	g->self->incarnation++;
	member_announce(g, g->self);
}

void lb_member_withdraw(struct lb_membership *g, uint64_t now_us)
{
	member_advance(g, now_us);
	if (g->leaving)
		return;
	g->leaving = true;
	g->self->state = LB_MEMBER_LEFT;
	member_announce(g, g->self);
	g->gossip_due_us = g->now_us;
}

bool lb_member_left(const struct lb_membership *g)
{
	return g->leaving && (!g->self->changed || g->alive == 1);
}

void lb_member_each(const struct lb_membership *g,
		    void (*fn)(void *arg, const struct lb_member_view *m), void *arg)
{
	struct lb_member_view v;

	member_view(g, g->self, &v);
	fn(arg, &v);
	for (uint32_t i = 0; i < g->count; i++) {
		if (g->sorted[i].m == g->self)
			continue;
		member_view(g, g->sorted[i].m, &v);
		fn(arg, &v);
	}
}

uint32_t lb_member_alive(const struct lb_membership *g)
{
	return g->alive;
}

const struct lb_member_counts *lb_member_counts(const struct lb_membership *g)
{
	return &g->counts;
}

static int member_add_self(struct lb_membership *g)
{
	const struct lb_wire_identity *me = &g->params.self;

	g->self = member_add(g, lb_wire_id(me->name), me->name);
	if (!g->self)
		return -ENOMEM;
	g->self->incarnation = g->params.incarnation;
	g->self->addr = me->addr;
	g->self->config_hash = me->config_hash;
	memcpy(g->self->version, me->version, sizeof(g->self->version));
	g->alive = 1;
	member_announce(g, g->self);
	return 0;
}

int lb_member_new(struct lb_membership **ret, const struct lb_member_params *params,
		  uint64_t now_us)
{
	LB_AUTO(lb_member_free) struct lb_membership *g = NULL;
	int err;

	if (!lb_wire_name_valid(params->self.name) || !lb_addr_port(&params->self.addr) ||
	    !params->seed || !params->period_ms || params->members_max < 2 ||
	    params->members_max > LB_MEMBER_MAX)
		return -EINVAL;
	g = calloc(1, sizeof(*g));
	if (!g)
		return -ENOMEM;
	g->params = *params;
	g->clock_us = g->now_us = now_us;
	g->random = params->seed;
	g->period_us = params->period_ms * 1000ull;
	for (unsigned int i = 0; i < SENDS_MAX; i++)
		lb_list_init(&g->changes[i]);
	lb_list_init(&g->suspects);
	lb_list_init(&g->gone);
	g->seq = (uint32_t)member_random(g, 1ull << 32);
	err = member_add_self(g);
	if (err)
		return err;
	/*
	 * Begin at a random time, so that nodes that start together do not probe at the same time.
	 */
	g->probes[PROBE_NEXT].due_us = now_us + member_random(g, g->period_us);
	g->probes[PROBE_SUCCESSOR].due_us = g->probes[PROBE_NEXT].due_us + g->period_us / 2;
	g->sync_due_us = now_us;
	*ret = LB_TAKE_PTR(g);
	return 0;
}

void lb_member_free(struct lb_membership **pg)
{
	struct lb_membership *g = *pg;

	if (!g)
		return;
	*pg = NULL;
	for (uint32_t i = 0; i < g->count; i++)
		free(g->sorted[i].m);
	free(g->sorted);
	free(g->order);
	free(g->peers);
	free(g);
}
