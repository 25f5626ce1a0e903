/* SPDX-License-Identifier: MIT */
/*
 * Probes members, for this node and on behalf of others. See member.h. The steps of a probe, in
 * periods times (1 + health):
 *
 *	0       0.2           0.4                 0.7                 1
 *	ping    ping again    ping again, and     ping again, and     no answer:
 *	                      ask helpers         ask helpers         suspect
 *
 * At a packet loss of 10 %, one in half a million probes of a living member fails.
 *
 * A helper that has no answer after RELAY_PERMILLE of a period reports that. A node that hears
 * neither the member nor the helpers has reason to think that its own reception is the problem.
 */
#include "base/cleanup.h"
#include "cluster/member_state.h"

static const uint32_t stage_permille[] = {0, 200, 400, 700, 1000};
#define STAGES         LB_ARRAY_SIZE(stage_permille)
#define HELPED         2u /* the first step that asks helpers */
#define RELAY_PERMILLE 400u

#define RTT_TOO_LONG_US 10000000ull

uint32_t lb_member_health(const struct lb_membership *g)
{
	return g->health;
}

static void probe_ping(struct lb_membership *g, const struct member *m, uint32_t seq)
{
	struct lb_wire_out out;
	struct lb_wire_update u;

	member_begin(g, &out, LB_WIRE_PING, m->id, seq);
	/*
	 * A member that is not considered alive should be the first to hear it, so that it can
	 * object.
	 */
	if (m->state != LB_MEMBER_ALIVE) {
		member_update_of(m, false, &u);
		(void)lb_wire_add_update(&out, &u);
	}
	member_send(g, &m->addr, &out);
}

static bool probe_helps(const struct lb_membership *g, const struct member *m)
{
	return m->state == LB_MEMBER_ALIVE;
}

static void probe_ask_helpers(struct lb_membership *g, struct probe *p, const struct member *m)
{
	struct member *helpers[LB_MEMBER_HELPERS + 1];
	uint32_t n = member_pick(g, helpers, LB_MEMBER_HELPERS + 1, probe_helps);

	for (uint32_t i = 0, asked = 0; i < n && asked < LB_MEMBER_HELPERS; i++) {
		struct lb_wire_out out;
		struct lb_wire_head head = {
			.kind = LB_WIRE_PING_REQ,
			.seq = p->seq,
			.sender = g->self->id,
			.incarnation = g->self->incarnation,
			.target = helpers[i]->id,
			.subject = m->id,
			.subject_addr = m->addr,
		};

		if (helpers[i] == m)
			continue;
		asked++;
		p->nacks_due += p->stage == HELPED;
		lb_wire_begin(&out, &head);
		member_send(g, &helpers[i]->addr, &out);
	}
}

/* Pings a random dead member, once a period: it may be back, or was only unreachable. */
static void probe_knock(struct lb_membership *g)
{
	uint64_t skip;

	if (!g->dead)
		return;
	skip = member_random(g, g->dead);
	lb_list_for_each (it, &g->gone) {
		const struct member *m = lb_container_of(it, struct member, expiring);

		if (m->state == LB_MEMBER_DEAD && !skip--) {
			probe_ping(g, m, g->seq++);
			return;
		}
	}
}

static void probe_begin(struct lb_membership *g, struct probe *p)
{
	bool successor = p == &g->probes[PROBE_SUCCESSOR];
	struct member *m = successor ? member_successor(g) : member_next(g);

	p->due_us = g->now_us + g->period_us;
	if (!m)
		return;
	*p = (struct probe){
		.running = true,
		.id = m->id,
		.seq = g->seq++,
		.start_us = g->now_us,
		.due_us = p->due_us,
		.stage = 1,
	};
	g->counts.probes++;
	probe_ping(g, m, p->seq);
}

static void probe_fail(struct lb_membership *g, struct probe *p, struct member *m)
{
	p->running = false;
	g->counts.probes_failed++;
	member_health(g, p->nacks_due ? p->nacks_due : 1);
	member_accuse(g, m);
}

static uint64_t probe_stage_us(const struct lb_membership *g, const struct probe *p)
{
	return p->start_us + g->period_us * (1 + g->health) * stage_permille[p->stage] / 1000;
}

static void probe_proceed(struct lb_membership *g, struct probe *p)
{
	struct member *m = member_find(g, p->id);

	if (!m || m->state > LB_MEMBER_SUSPECT) {
		p->running = false;
		return;
	}
	if (p->stage == STAGES - 1) {
		probe_fail(g, p, m);
		return;
	}
	p->repeated = true;
	probe_ping(g, m, p->seq);
	if (p->stage >= HELPED)
		probe_ask_helpers(g, p, m);
	p->stage++;
}

static void probe_run_relays(struct lb_membership *g)
{
	for (uint32_t i = 0; i < RELAYS_MAX; i++) {
		struct relay *r = &g->relays[i];
		struct lb_wire_out out;

		if (!r->running || g->now_us < r->nack_us)
			continue;
		r->running = false;
		member_begin(g, &out, LB_WIRE_NACK, r->their_id, r->their_seq);
		member_send(g, &r->their_addr, &out);
	}
}

void member_probe_run(struct lb_membership *g)
{
	probe_run_relays(g);
	for (unsigned int i = 0; i < PROBES; i++) {
		struct probe *p = &g->probes[i];

		if (p->running && g->now_us >= probe_stage_us(g, p))
			probe_proceed(g, p);
		if (p->running || g->now_us < p->due_us)
			continue;
		if (i == PROBE_NEXT)
			probe_knock(g);
		probe_begin(g, p);
	}
}

uint64_t member_probe_due(const struct lb_membership *g)
{
	uint64_t due = UINT64_MAX;

	for (unsigned int i = 0; i < PROBES; i++) {
		const struct probe *p = &g->probes[i];
		uint64_t at = p->running ? probe_stage_us(g, p) : p->due_us;

		due = at < due ? at : due;
	}
	for (uint32_t i = 0; i < RELAYS_MAX; i++)
		if (g->relays[i].running && g->relays[i].nack_us < due)
			due = g->relays[i].nack_us;
	return due;
}

void member_on_ping(struct lb_membership *g, const struct lb_addr *from,
		    const struct lb_wire_head *head)
{
	struct lb_wire_out out;

	member_begin(g, &out, LB_WIRE_ACK, head->sender, head->seq);
	member_contradict(g, &out, head->sender, head->incarnation);
	member_send(g, from, &out);
}

void member_on_ping_req(struct lb_membership *g, const struct lb_addr *from,
			const struct lb_wire_head *head)
{
	struct relay *r = &g->relays[g->next_relay++ % RELAYS_MAX];
	struct lb_wire_out out;

	*r = (struct relay){
		.running = true,
		.seq = g->seq++,
		.their_seq = head->seq,
		.their_id = head->sender,
		.their_addr = *from,
		.nack_us = g->now_us + g->period_us * RELAY_PERMILLE / 1000,
	};
	member_begin(g, &out, LB_WIRE_PING, head->subject, r->seq);
	member_send(g, &head->subject_addr, &out);
}

static void probe_measure(struct lb_membership *g, const struct probe *p, struct member *m)
{
	uint64_t rtt = g->now_us - p->start_us;

	if (p->repeated || rtt > RTT_TOO_LONG_US)
		return;
	rtt = rtt ? rtt : 1;
	m->rtt_us = (uint32_t)(m->rtt_us ? (7ull * m->rtt_us + rtt) / 8 : rtt);
}

static void probe_hand_on(struct lb_membership *g, struct relay *r)
{
	struct lb_wire_out out;

	r->running = false;
	member_begin(g, &out, LB_WIRE_ACK, r->their_id, r->their_seq);
	member_send(g, &r->their_addr, &out);
}

/*
 * Finds a probe by its sequence number. The sender does not identify it, because a helper relays
 * answers.
 */
static struct probe *probe_of(struct lb_membership *g, uint32_t seq)
{
	for (unsigned int i = 0; i < PROBES; i++)
		if (g->probes[i].running && g->probes[i].seq == seq)
			return &g->probes[i];
	return NULL;
}

void member_on_ack(struct lb_membership *g, const struct lb_wire_head *head)
{
	struct probe *p = probe_of(g, head->seq);
	struct member *m;

	for (uint32_t i = 0; i < RELAYS_MAX; i++)
		if (g->relays[i].running && g->relays[i].seq == head->seq)
			probe_hand_on(g, &g->relays[i]);
	if (!p)
		return;
	m = member_find(g, head->sender);
	if (m && m->id == p->id)
		probe_measure(g, p, m);
	p->running = false;
	member_health(g, -1);
}

void member_on_nack(struct lb_membership *g, const struct lb_wire_head *head)
{
	struct probe *p = probe_of(g, head->seq);

	if (p && p->nacks_due)
		p->nacks_due--;
}
