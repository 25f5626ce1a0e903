/* SPDX-License-Identifier: MIT */
/*
 * Reads lb_nat_ring: logs and counts the flows that have ended, and does what the program asks for.
 *
 * A record needs nothing of its flow's entry, so any worker can handle it. The workers take turns
 * (loop/rotation.h). Each copies a slice out of the ring, passes the turn on if it has had its
 * share, and then handles the slice in the same event-loop iteration. So a record is either in the
 * ring or counted by the time its worker answers another question.
 */
#include <string.h>

#include "backend/balance/select.h"
#include "base/cleanup.h"
#include "rule/limits/rule_limit.h"
#include "tcp/nat/handle.h"
#include "tcp/nat/record.h"

/* A worker passes the turn on when it has had so much work in so short a time. */
#define TURN_WORK LB_RECORDS_SLICE
#define TURN_NS   (NAT_SECOND_NS / 2)

/* Polls cost less than wake-ups only while ends follow each other within this time. */
#define DENSE_NS (NAT_SECOND_NS / 1000)

/* --- waiting clients -------------------------------------------------------------------------- */

/* Lets clients look again that wait where ring_note_slot() found a slot. */
static void ring_serve_queue(struct lb_nat_shard *s)
{
	if (!s->waiting)
		return;
	lb_select_look_again(s->waiting->select);
	lb_rule_limit_look_again(s->waiting->limit);
	s->waiting = NULL;
}

/* A slot of <rule> may be free. If clients wait for it, many such ends are served at once. */
static void ring_note_slot(struct lb_nat_shard *s, const struct lb_rule *rule, uint32_t index)
{
	if (index >= LB_NAT_RULES_MAX || !lb_nat_has_waiters(lb_nat_rule(s->flows->nat, index)))
		return;
	if (s->waiting != rule)
		ring_serve_queue(s);
	s->waiting = rule;
}

static bool ring_has_waiters(const struct lb_nat_flows *f)
{
	for (uint32_t i = 0; i < lb_nat_backends_rules(f->backends); i++)
		if (lb_nat_has_waiters(lb_nat_rule(f->nat, i)))
			return true;
	return false;
}

void lb_nat_ring_serve_queues(struct lb_nat_shard *s)
{
	if (!ring_has_waiters(s->flows))
		return;
	for (uint32_t i = 0; i < lb_nat_backends_used(s->flows->backends); i++) {
		const struct lb_graft_owner *owner = lb_nat_backends_owner(s->flows->backends, i);

		if (owner)
			ring_note_slot(s, owner->rule, owner->rule->index);
	}
	ring_serve_queue(s);
}

/* --- records and notices ---------------------------------------------------------------------- */

static void ring_on_record(struct lb_nat_shard *s, const struct lb_nat_record *r)
{
	struct lb_nat_flows *f = s->flows;
	const struct lb_graft_owner *owner;

	if (r->backend >= LB_NAT_BACKENDS_MAX)
		return;
	owner = lb_nat_backends_owner(f->backends, r->backend);
	lb_nat_backends_note_record(f->backends, r->backend);
	if (r->end == LB_NAT_END_OPENING) {
		lb_nat_timeouts_add(&s->timeouts, r->entry, nat_now_ns(s));
		return;
	}
	if (!owner && r->end == LB_NAT_END_SLOT)
		return;
	if (!owner) {
		const struct lb_graft_owner lost = {
			.rule = lb_flow_table_find_rule(
				s->table, (struct lb_rule_clues){.hash = r->rule_hash})};

		lb_nat_record_end(s->account, f->nat, &lost, r);
		return;
	}
	if (r->end != LB_NAT_END_SLOT)
		lb_nat_record_end(s->account, f->nat, owner, r);
	ring_note_slot(s, owner->rule, r->rule);
}

static void ring_handle_records(struct lb_nat_shard *s)
{
	struct lb_nat_flows *f = s->flows;

	if (!s->slice.records_count)
		return;
	nat_note_time(s, &f->record_ns);
	lb_nat_backends_hold(f->backends);
	for (uint32_t i = 0; i < s->slice.records_count; i++)
		ring_on_record(s, &s->slice.records[i]);
	ring_serve_queue(s);
	lb_nat_backends_let_go(f->backends);
}

static void ring_on_closed(struct lb_nat_shard *s, const struct lb_nat_notice *n)
{
	struct lb_closed_client client = {
		.tuple = {.ipv6 = n->ipv6, .sport = n->client_port, .dport = n->own_port},
		.entry = n->index,
		.accept_ns = n->accept_ns,
	};

	if (n->index >= lb_graft_table_entries(s->flows->grafts->table))
		return;
	memcpy(client.tuple.saddr, n->client, sizeof(client.tuple.saddr));
	memcpy(client.tuple.daddr, n->own, sizeof(client.tuple.daddr));
	lb_closed_clients_add(&s->closed, &client);
}

static void ring_handle_notices(struct lb_nat_shard *s)
{
	for (uint32_t i = 0; i < s->slice.notices_count; i++) {
		const struct lb_nat_notice *n = &s->slice.notices[i];

		if (n->kind == LB_NAT_NOTICE_CLOSED)
			ring_on_closed(s, n);
		else if (n->kind == LB_NAT_NOTICE_HELD)
			lb_nat_rescue(s, n->index);
		else if (n->kind == LB_NAT_NOTICE_BUSY)
			lb_nat_flows_wake(s->flows);
		else
			s->work += lb_nat_claims_answer(&s->flows->claims, n);
	}
	lb_closed_clients_flush(&s->closed);
}

/* --- slices ----------------------------------------------------------------------------------- */

static void ring_keep_record(void *arg, const struct lb_nat_record *r)
{
	struct lb_nat_shard *s = arg;

	s->slice.records[s->slice.records_count++] = *r;
}

static void ring_keep_notice(void *arg, const struct lb_nat_notice *n)
{
	struct lb_nat_shard *s = arg;

	s->slice.notices[s->slice.notices_count++] = *n;
	if (n->kind != LB_NAT_NOTICE_CLOSED)
		return;
	if (s->flows->closed_ns + DENSE_NS > nat_now_ns(s) ||
	    __atomic_load_n(&s->flows->polls, __ATOMIC_RELAXED))
		__atomic_store_n(&s->flows->closed, true, __ATOMIC_RELAXED);
	s->flows->closed_ns = nat_now_ns(s);
}

/* True: the slice is full. */
static bool ring_take_slice(struct lb_nat_shard *s)
{
	bool full;

	s->slice.records_count = s->slice.notices_count = 0;
	pthread_mutex_lock(&s->flows->lock);
	full = lb_nat_consume(s->flows->nat,
			      &(struct lb_nat_reader){ring_keep_record, ring_keep_notice, s});
	pthread_mutex_unlock(&s->flows->lock);
	if (nat_now_ns(s) - s->work_ns > TURN_NS) {
		s->work_ns = nat_now_ns(s);
		s->work = 0;
	}
	s->work += s->slice.records_count + s->slice.notices_count;
	if (s->work >= TURN_WORK)
		nat_note_time(s, &s->flows->crowd_ns);
	return full;
}

/* Passes the turn on if this worker has had its share. True: the next one reads on. */
static bool ring_pass(struct lb_nat_shard *s)
{
	if (s->work < TURN_WORK ||
	    !lb_rotation_pass(&s->seat, (s->shard.index + 1) % s->shard.count))
		return false;
	s->work = 0;
	lb_timer_stop(s->account->loop, &s->poll);
	return true;
}

static void ring_on_rest(struct lb_task *t)
{
	lb_nat_ring_read(lb_container_of(t, struct lb_nat_shard, rest));
}

bool lb_nat_ring_read(struct lb_nat_shard *s)
{
	bool full = ring_take_slice(s), passed = ring_pass(s);

	ring_handle_notices(s);
	ring_handle_records(s);
	if (s->timeouts.count)
		nat_look_soon(s);
	/* Claims count as work only now. */
	passed = passed || ring_pass(s);
	if (full && !passed)
		lb_loop_again(s->account->loop, &s->rest, ring_on_rest);
	return full;
}

/* Timers and events add no further slice to an iteration that has one. */
static void ring_begin_reading(struct lb_nat_shard *s)
{
	if (!s->rest.queued)
		lb_nat_ring_read(s);
}

/* --- wake-ups and polls ----------------------------------------------------------------------- */

/* Whether the entries of ended connections have to leave conntrack at once: see LB_NAT_POLL_MS. */
static bool ring_has_to_hurry(const struct lb_nat_flows *f)
{
	return lb_nat_terms(f->nat)->tracked && !__atomic_load_n(&f->uncounted, __ATOMIC_RELAXED);
}

static void ring_set_eager(struct lb_nat_flows *f)
{
	__atomic_store_n(&lb_nat_config(f->nat)->eager,
			 ring_has_to_hurry(f) && !__atomic_load_n(&f->polls, __ATOMIC_RELAXED),
			 __ATOMIC_SEQ_CST);
}

void lb_nat_ring_follow_conntrack(struct lb_nat_flows *f)
{
	__atomic_store_n(&lb_nat_terms(f->nat)->tracked, lb_conntrack_is_used(), __ATOMIC_SEQ_CST);
	ring_set_eager(f);
}

void lb_nat_flows_note_counting(struct lb_nat_flows *f, bool possible)
{
	__atomic_store_n(&f->uncounted, !possible, __ATOMIC_RELAXED);
	ring_set_eager(f);
}

/* Decides whether further ends wake the daemon up. True: it has to poll instead. */
static bool ring_has_to_poll(struct lb_nat_flows *f)
{
	bool polls =
		__atomic_exchange_n(&f->closed, false, __ATOMIC_RELAXED) && ring_has_to_hurry(f);
	bool polled = __atomic_exchange_n(&f->polls, polls, __ATOMIC_RELAXED);

	if (polls != polled)
		ring_set_eager(f);
	/* One more poll finds the end that came just before wake-ups began again. */
	return polls || polled;
}

static void ring_on_turn(struct lb_rotation_seat *seat)
{
	struct lb_nat_shard *s = lb_container_of(seat, struct lb_nat_shard, seat);

	ring_begin_reading(s);
	nat_look_soon(s);
	if (lb_rotation_has_turn(seat) && !s->poll.armed && ring_has_to_poll(s->flows))
		lb_timer_start(s->account->loop, &s->poll, LB_NAT_POLL_MS);
}

static void ring_on_poll(struct lb_timer *t)
{
	ring_on_turn(&lb_container_of(t, struct lb_nat_shard, poll)->seat);
}

void lb_nat_ring_look(struct lb_nat_shard *s)
{
	if (!s->reads || !lb_rotation_has_turn(&s->seat))
		return;
	lb_nat_ring_follow_conntrack(s->flows);
	ring_begin_reading(s);
}

/* --- start and stop --------------------------------------------------------------------------- */

void lb_nat_ring_init(struct lb_nat_shard *s)
{
	struct lb_nat_flows *f = s->flows;

	lb_rotation_init_seat(&s->seat, &f->rotation, s->shard.index, s->account->loop,
			      ring_on_turn);
	lb_timer_init(&s->poll, ring_on_poll);
	lb_closed_clients_init(&s->closed, f->grafts->table, s->account->loop);
	s->timeouts.nat = f->nat;
	s->timeouts.table = f->grafts->table;
}

void lb_nat_ring_start(struct lb_nat_shard *s)
{
	s->reads = true;
	lb_rotation_join(&s->seat, lb_nat_ring_fd(s->flows->nat));
	if (!lb_rotation_has_turn(&s->seat))
		return;
	__atomic_store_n(&s->flows->polls, false, __ATOMIC_RELAXED);
	lb_nat_ring_follow_conntrack(s->flows);
}

void lb_nat_ring_stop(struct lb_nat_shard *s)
{
	s->reads = false;
	lb_closed_clients_stop(&s->closed);
	lb_timer_stop(s->account->loop, &s->poll);
	lb_loop_again_cancel(s->account->loop, &s->rest);
	lb_rotation_exit(&s->seat);
}
