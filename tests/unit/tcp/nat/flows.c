/* SPDX-License-Identifier: MIT */
/*
 * Flows that began in the kernel, with the tables of both paths in memory. The tests write what the
 * BPF programs would write.
 */
#include "tcp/nat/flows.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/clock.h"
#include "base/hash.h"
#include "kernel/records.h"
#include "tcp/table/check/keepalive.h"
#include "unit/tcp/table/table.h"

static struct lb_nat_backends *backends;
static struct lb_nat_flows *flows;
static struct lb_nat_shard *shard;
static unsigned int failures;

static void on_failure(const struct lb_rule *rule, struct lb_backend *b, uint64_t client)
{
	failures++;
}

/* Begins as the daemon does: backends, then the worker. Returns the entry of the backend. */
static struct lb_nat_backend *begin(void)
{
	uint32_t index;

	assert_int_equal(lb_nat_backends_new(&backends, NULL), 0);
	assert_int_equal(lb_nat_flows_new(&flows, NULL, backends, fx.grafts), 0);
	assert_int_equal(lb_nat_backends_add(backends, &fx.rule, &fx.backend, &index), 0);
	shard = lb_nat_flows_shard(flows, (struct lb_shard){0, 1}, &fx.account, NULL);
	fx.source = lb_nat_shard_source(shard);
	start();
	lb_nat_shard_start(shard, fx.flows);
	lb_nat_shard_serve(shard);
	return &nat.backends[index];
}

static int nat_setup(void **state)
{
	memset(&nat, 0, sizeof(nat));
	nat.adopted = true;
	failures = 0;
	setup(state);
	nat.rules[0].name_hash = lb_hash_name("web");
	fx.rule.failed = on_failure;
	return 0;
}

static int nat_teardown(void **state)
{
	lb_nat_shard_stop(LB_TAKE_PTR(shard));
	lb_nat_flows_free(&flows);
	lb_nat_backends_free(&backends);
	assert_int_equal(fx.backend.holders, 1 + fx.grafts->kept);
	assert_null(fx.backend.nat);
	return teardown(state);
}

/* What the program does when it selects the first backend. */
static void mark(void)
{
	nat.terms.marked[0] = LB_NAT_SELECTED;
	if (!nat.terms.dozes)
		return;
	nat.terms.dozes = 0;
	nat.notices[nat.notices_count++] = (struct lb_nat_notice){.kind = LB_NAT_NOTICE_BUSY};
	nat.ring->fn(nat.ring, EPOLLIN);
}

/* What the program records of a flow of 30 ms: 3 ms to connect, then 5 ms to the first byte. */
static struct lb_nat_record *record(void)
{
	struct lb_nat_record *r;

	mark();
	r = &nat.records[nat.records_count++];
	*r = (struct lb_nat_record){.client = {htonl(0xc0000209)},
				    .server = {htonl(0xc0000201)},
				    .client_port = htons(4000),
				    .server_port = htons(80),
				    .rule_hash = lb_hash_name("web"),
				    .tries = 1,
				    .accept_ns = fx.now_ns - 30000000,
				    .last_ns = fx.now_ns,
				    .first_ns = fx.now_ns - 22000000,
				    .bytes = {700, 900},
				    .connect_us = 3000,
				    .connected_us = 3000};
	return r;
}

/* A flow that the program has forwarded for <ms>. */
static struct lb_graft *flow_of(uint32_t pair, uint64_t ms)
{
	struct lb_graft *g = graft(pair);

	mark();
	/* The program has ports of its own. */
	lb_ports_release(fx.ports, lb_graft_port(g));
	g->accept_ns = fx.now_ns - ms * 1000000;
	g->connect_us = 3000;
	g->owner = LB_GRAFT_BY_PROGRAM;
	nat.sides[pair] = (struct lb_nat_side){.live = LB_NAT_SLOT | LB_NAT_RECORD};
	nat.backends[0].flows++;
	return g;
}

static void close_both_ways(struct lb_graft *g)
{
	g->leg[0].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	g->leg[1].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
}

/* --- flows that ended in the kernel ----------------------------------------------------------- */

static void a_flow_that_ended_in_the_kernel_is_counted_and_logged(void **state)
{
	const struct lb_counters *c = fx.counters;

	begin();
	record()->source_port = 0x5555; /* as an earlier version leaves it, without the flag */
	advance(130);
	assert_null(strstr(fx.line, "source_port"));
	assert_non_null(strstr(fx.line, " rule=web client=192.0.2.9:4000 "
					"backend=backend.example:80 carrier=nat why=none "
					"reason=done up=700 down=900 duration_ms=30 connect_ms=3.0 "
					"first_byte_ms=5.0 tries=1"));
	assert_true(c->connections == 1 && !c->active && c->ends[LB_REASON_DONE] == 1);
	assert_true(c->flows[LB_CARRIER_NAT] == 1 && c->whys[LB_WHY_NONE] == 1);
	assert_true(c->bytes[0] == 700 && c->bytes[1] == 900);
	assert_int_equal(c->carrier_bytes[LB_CARRIER_NAT], 1600);
	assert_true(c->connect_sum_us == 3000 && c->first_byte_sum_us == 5000);
	assert_int_equal(c->duration_sum_ms, 30);
	assert_true(fx.backend.counts.connections == 1 && fx.backend.counts.bytes[1] == 900);
	assert_int_equal(fx.backend.counts.first_byte_sum_us, 5000);
	assert_int_equal(fx.account.ends.all, 1);
	assert_int_equal(fx.backend.active, 0);
}

static void ends_are_read_at_short_intervals_while_there_are_many(void **state)
{
	unsigned int count = 0;

	begin();
	while (count < LB_RECORDS_SLICE) {
		for (; nat.records_count < LB_ARRAY_SIZE(nat.records); count++)
			record();
		lb_nat_shard_read(shard);
	}
	advance(130);
	record();
	advance(22);
	assert_int_equal(fx.lines, count + 1);
	record();
	lb_nat_shard_read(shard);
	assert_int_equal(fx.lines, count + 2);
}

static void the_shard_dozes_from_the_last_flow_to_the_next(void **state)
{
	begin();
	flow_of(0, 0)->stage = LB_GRAFT_OPENING;
	advance(20000);
	assert_false(nat.terms.dozes);
	fx.table[0].stage = LB_GRAFT_FREE;
	nat.backends[0].flows = 0;
	advance(1000 * (LB_NAT_REST_S + 3));
	assert_true(nat.terms.dozes && !nat.terms.marked[0]);
	record();
	advance(2);
	assert_true(fx.lines == 1 && !nat.terms.dozes);
}

static void a_client_that_no_backend_accepted_is_logged_without_one(void **state)
{
	struct lb_nat_record *r;

	begin();
	r = record();
	r->end = LB_NAT_END_FAILED;
	r->tries = 2;
	r->connect_us = 0;
	r->first_ns = r->bytes[0] = r->bytes[1] = 0;
	advance(130);
	assert_non_null(strstr(fx.line, " backend=- carrier=- why=- reason=connect_failed up=0 "
					"down=0 duration_ms=30 connect_ms=- first_byte_ms=- "
					"tries=2"));
	assert_int_equal(fx.counters[0].ends[LB_REASON_CONNECT_FAILED], 1);
	assert_int_equal(fx.counters[0].flows[LB_CARRIER_NAT], 0);
	assert_int_equal(fx.counters[0].connects[0], 0);
}

static void a_flow_without_a_known_backend_is_logged_with_its_address(void **state)
{
	begin();
	record()->backend = 9;
	advance(130);
	assert_non_null(strstr(fx.line, " rule=web client=192.0.2.9:4000 backend=192.0.2.1:80 "));
	assert_int_equal(fx.counters[0].connections, 1);
	record()->backend = 9;
	nat.records[0].rule_hash++;
	advance(130);
	assert_non_null(strstr(fx.line, " rule=- "));
	assert_int_equal(fx.counters[0].connections, 1);
}

/* --- taking over ------------------------------------------------------------------------------ */

static void a_flow_comes_to_the_flow_table_when_it_is_a_second_old(void **state)
{
	struct lb_nat_backend *shared = begin();
	struct lb_graft *g = flow_of(0, 0);

	g->leg[1].first_ns = g->accept_ns + 5000000;
	g->leg[1].start.connected_us = 3000;
	advance(900);
	assert_int_equal(g->owner, LB_GRAFT_BY_PROGRAM);
	assert_true(shared->flows == 1 && !fx.counters[0].connections);
	advance(1200);
	assert_int_equal(g->owner, LB_GRAFT_KEPT);
	assert_true(!shared->flows && shared->used == 1 && !nat.sides[0].live);
	assert_true(fx.backend.active == 1 && fx.grafts->kept == 1);
	assert_true(fx.counters[0].connections == 1 && fx.counters[0].active == 1);
	assert_int_equal(fx.counters[0].connect_sum_us, 3000);

	g->leg[0].last_ns = fx.now_ns;
	close_both_ways(g);
	tell(0);
	assert_non_null(strstr(fx.line, " carrier=nat why=none reason=done up=700 down=900 "));
	assert_non_null(strstr(fx.line, " connect_ms=3.0 first_byte_ms=2.0 tries=1"));
	assert_int_equal(fx.counters[0].connections, 1);
	assert_int_equal(fx.counters[0].carrier_bytes[LB_CARRIER_NAT], 1600);
	assert_int_equal(fx.counters[0].flows[LB_CARRIER_NAT], 1);
	advance(1100);
	/* The program's sweep frees the entry. */
	assert_true(g->owner == LB_GRAFT_BY_PROGRAM && g->stage == LB_GRAFT_FULL && fx.hooked[0]);
	assert_int_equal(fx.backend.active, 0);
}

static void a_flow_that_ends_while_it_is_taken_over_stays_with_the_program(void **state)
{
	struct lb_nat_backend *shared = begin();
	struct lb_graft *g = flow_of(0, 5000);

	nat.ends = 1;
	fx.source->offer(fx.source, 0, 0);
	assert_int_equal(g->owner, LB_GRAFT_BY_PROGRAM);
	assert_int_equal(nat.sides[0].live, LB_NAT_RECORD);
	assert_int_equal(shared->flows, 1);
	assert_true(!fx.backend.active && !fx.grafts->kept && !fx.counters[0].active);
	nat.ends = 0;
}

static void flows_that_open_or_have_ended_are_left_alone(void **state)
{
	begin();
	flow_of(0, 5000)->stage = LB_GRAFT_OPENING;
	flow_of(1, 5000)->leg[0].flags |= LB_GRAFT_RST;
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
	assert_true(!fx.lines && !fx.resets_count && !fx.grafts->kept);
}

/* Its client may be connected already. */
static void a_cut_resets_a_handshake_without_taking_it_over(void **state)
{
	begin();
	flow_of(0, 5000);
	nat.sides[0].live |= LB_NAT_HALF;
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
	assert_true(!fx.lines && fx.resets_count && !fx.grafts->kept);
}

static size_t count_flows(struct lb_flows which)
{
	struct lb_flow_cursor at = {.store = lb_flow_table_store(fx.flows), .visitor.which = which};

	while (lb_flow_slice(&at))
		continue;
	return at.count;
}

static void a_cut_also_ends_young_flows(void **state)
{
	struct lb_nat_backend *shared = begin();

	flow_of(0, 10);
	assert_int_equal(count_flows(LB_FLOWS_OF_BACKEND(12)), 0);
	assert_int_equal(count_flows(LB_FLOWS_OF_BACKEND(11)), 1);
	cut(LB_FLOWS_OF_BACKEND(11), LB_REASON_BACKEND_DOWN);
	assert_int_equal(shared->flows, 0);
	assert_int_equal(fx.counters[0].ends[LB_REASON_BACKEND_DOWN], 1);
	assert_true(!fx.counters[0].active && !fx.backend.active && !fx.grafts->kept);
	assert_int_equal(fx.resets_count, 2);
	assert_gone(0);
}

static void a_walk_finds_young_flows(void **state)
{
	begin();
	assert_false(lb_flow_table_has_flows(fx.flows));
	flow_of(3, 10);
	assert_true(lb_flow_table_has_flows(fx.flows));
	assert_int_equal(lb_flow_table_next(fx.flows, 0, PAIRS), 3);
	assert_int_equal(lb_flow_table_next(fx.flows, 4, PAIRS), PAIRS);
	assert_int_equal(lb_flow_table_next(fx.flows, 0, PAIRS), 3);
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
}

/* --- pairs ------------------------------------------------------------------------------------ */

static void the_program_gets_all_pairs_when_it_runs_short(void **state)
{
	begin();
	advance(200);
	assert_int_equal(nat.given, PAIRS - PAIRS / 8);
	nat.config.dry_ns = fx.now_ns;
	advance(200);
	assert_int_equal(nat.given, PAIRS);
}

static void the_daemon_takes_pairs_back_when_it_runs_short(void **state)
{
	uint32_t pair, got = 0;

	begin();
	advance(200);
	while (!lb_grafts_get(fx.grafts, &pair)) {
		assert_int_not_equal(fx.table[pair].owner, LB_GRAFT_BY_PROGRAM);
		got++;
	}
	assert_int_equal(got, PAIRS);
}

static void each_pair_is_swept_once_a_second_while_there_are_flows(void **state)
{
	begin();
	advance(10000);
	nat.swept = 0;
	/* Flows that wait for their last acknowledgement are in no count. */
	advance(60000);
	assert_in_range(nat.swept, PAIRS, PAIRS * 10);
	flow_of(0, 0)->leg[0].flags |= LB_GRAFT_RST;
	advance(1500);
	nat.swept = 0;
	advance(10000);
	assert_in_range(nat.swept, PAIRS * 9, PAIRS * 11);
}

static void a_new_daemon_leaves_the_pairs_of_the_program_alone(void **state)
{
	struct lb_graft *g = flow_of(1, 5);

	fx.table[0].owner = LB_GRAFT_BY_PROGRAM;
	flow_of(2, 5)->stage = LB_GRAFT_OPENING;
	begin();
	assert_int_equal(lb_flow_table_adopted(fx.flows), 0);
	assert_int_equal(g->owner, LB_GRAFT_BY_PROGRAM);
	assert_int_equal(fx.table[2].stage, LB_GRAFT_OPENING);
	assert_true(!fx.resets_count && fx.hooked[2]);
	/* The three that it has count. */
	assert_int_equal(nat.given, PAIRS - PAIRS / 8 - 3);
	assert_int_equal(lb_grafts_count_unused(fx.grafts), PAIRS / 8);
}

static void a_daemon_without_the_path_takes_its_pairs_back(void **state)
{
	struct lb_graft *g = flow_of(1, 5);

	nat.backends[0].flows = 0;
	fx.table[0].owner = LB_GRAFT_BY_PROGRAM;
	flow_of(2, 5)->stage = LB_GRAFT_OPENING;
	start();
	assert_int_equal(g->owner, LB_GRAFT_KEPT);
	assert_int_equal(fx.counters[0].active, 1);
	assert_int_equal(fx.table[2].stage, LB_GRAFT_FREE);
	assert_int_equal(fx.resets_count, 0);
	assert_int_equal(lb_grafts_count_unused(fx.grafts), PAIRS - 1);
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
}

/* --- backends --------------------------------------------------------------------------------- */

static void the_entry_of_an_earlier_daemon_is_used_again(void **state)
{
	struct lb_nat_backend *old = &nat.backends[5], *other = &nat.backends[2];

	*old = (struct lb_nat_backend){.addr = {htonl(0xc0000201)},
				       .port = htons(80),
				       .in_use = 1,
				       .rule = 1,
				       .flows = 4,
				       .failed = {9}};
	nat.rules[1].name_hash = lb_hash_name("web");
	*other = *old;
	other->rule = 2;
	assert_ptr_equal(begin(), old);
	assert_true(old->flows == 4 && !old->rule && fx.backend.nat == old);
	assert_int_equal(lb_backend_active(&fx.backend), 4);
	/* The other one belongs to a rule that is gone. It is free when its flows have ended. */
	advance(9000);
	assert_int_equal(other->in_use, 1);
	other->flows = 0;
	advance(9000);
	assert_int_equal(other->in_use, 0);
	assert_true(old->in_use && !failures);
}

static void a_removed_backend_is_held_until_its_last_flow_is_recorded(void **state)
{
	struct lb_nat_backend *shared = begin();
	uint32_t index = (uint32_t)(shared - nat.backends), again;

	shared->flows = 1;
	lb_nat_backends_remove(backends, index);
	advance(9000);
	assert_true(fx.backend.nat == shared && fx.backend.holders == 2);
	assert_int_equal(lb_nat_backends_add(backends, &fx.rule, &fx.backend, &again), 0);
	assert_int_equal(again, index);
	assert_int_equal(fx.backend.holders, 2);
	shared->flows = 0;
	advance(9000);
	assert_int_equal(shared->in_use, 1);
	lb_nat_backends_remove(backends, index);
	advance(4000);
	record();
	advance(4000);
	assert_non_null(strstr(fx.line, " backend=backend.example:80 "));
	assert_int_equal(shared->in_use, 1);
	advance(4000);
	assert_int_equal(shared->in_use, 0);
	assert_true(!fx.backend.nat && fx.backend.holders == 1);
}

/* The next daemon has added a backend and changed the entry of ours, and then failed. */
static void the_path_comes_back_when_the_next_daemon_fails(void **state)
{
	struct lb_nat_backend *shared = begin();

	lb_nat_shard_stop(shard);
	assert_null(fx.backend.nat);
	shared->rule = 3;
	shared->flows = 2;
	nat.backends[7] = *shared;
	lb_nat_shard_start(shard, fx.flows);
	assert_true(fx.backend.nat == shared && !shared->rule && shared->flows == 2);
	nat.backends[7].flows = 0;
	advance(9000);
	assert_false(nat.backends[7].in_use);
}

static void refusals_count_as_failures_of_the_backend(void **state)
{
	struct lb_nat_backend *shared = begin();

	mark();
	shared->failed[LB_NAT_REFUSED] = 3;
	advance(1200);
	assert_int_equal(failures, 3);
	assert_int_equal(fx.counters[0].connect_failures, 3);
	assert_int_equal(fx.backend.counts.connect_failures, 3);
	shared->failed[LB_NAT_SILENT] = 5000;
	advance(1200);
	assert_int_equal(failures, 103);
	assert_int_equal(fx.backend.counts.connect_failures, 5003);
}

/* A flow whose SYN has just gone to a backend, which has <timeout_ms> to answer. */
static struct lb_graft *opening(uint32_t timeout_ms)
{
	struct lb_graft *g = &fx.table[0];

	mark();
	g->stage = LB_GRAFT_OPENING;
	g->owner = LB_GRAFT_BY_PROGRAM;
	g->accept_ns = nat.sides[0].sent_ns = fx.now_ns;
	nat.rules[0].silent_ms = timeout_ms;
	nat.backends[0].flows = 1;
	nat.reminded = 0;
	if (timeout_ms < LB_NAT_REPORTED_MS)
		record()->end = LB_NAT_END_OPENING;
	return g;
}

static void a_syn_is_repeated_in_time_for_the_daemon_to_take_its_try_over(void **state)
{
	/* The timeout, and the takeover. */
	static const uint32_t ms[][2] = {{50, 25},     {200, 100},   {500, 250},  {1000, 700},
					 {1499, 1125}, {1500, 1125}, {5000, 3750}};

	begin();
	for (size_t i = 0; i < sizeof(ms) / sizeof(ms[0]); i++) {
		struct lb_graft *g;

		nat.rules[0].silent_ms = ms[i][0];
		nat.rules[0].picks_count = 1;
		advance(2010);
		g = opening(ms[i][0]);
		advance(ms[i][1] - 1);
		assert_int_equal(nat.reminded, 0);
		advance(25);
		assert_in_range(nat.reminded, 1, 3);
		g->stage = LB_GRAFT_FREE;
		nat.backends[0].flows = nat.reminded = 0;
		advance(5000);
		assert_int_equal(nat.reminded, 0);
	}
	assert_int_equal(fx.lines, 0);
}

static void a_flow_of_a_rule_that_is_gone_gets_no_reminder(void **state)
{
	struct lb_graft *g;

	begin();
	g = opening(2000);
	nat.sides[0].rule = UINT16_MAX;
	advance(5000);
	assert_int_equal(nat.reminded, 0);
	g->stage = LB_GRAFT_FREE;
	nat.backends[0].flows = 0;
}

static void on_wakeup(struct lb_wakeup_queue *wakeups)
{
}

static void a_client_in_the_queue_gets_the_slot_of_a_flow_that_has_ended(void **state)
{
	struct lb_nat_backend *shared;
	struct lb_wakeup_queue wakeups;
	struct lb_waiter waiter = {.wakeups = &wakeups};

	fx.backend.weight = LB_WEIGHT_UNIT;
	fx.backend.limit = 1;
	lb_select_free(&fx.rule.select);
	assert_int_equal(lb_select_new(&fx.rule.select, &fx.pool, 0), 0);
	lb_wakeup_queue_init(&wakeups, on_wakeup);
	shared = begin();
	shared->flows = 1;
	assert_int_equal(lb_select_wait(fx.rule.select, &waiter, 9), 0);
	assert_int_equal(waiter.state, LB_WAITER_QUEUED);
	nat.rules[0].queued = 1;
	shared->flows = 0;
	record();
	nat.ring->fn(nat.ring, EPOLLIN);
	assert_int_equal(waiter.state, LB_WAITER_GRANTED);
	lb_select_release(fx.rule.select, lb_select_dequeue(fx.rule.select, &waiter));
	lb_wakeup_queue_fini(&wakeups);
}

/* --- conntrack -------------------------------------------------------------------------------- */

/* Writes a notice about pair or backend 0, and wakes the daemon up if the program would. */
static void notice(uint16_t kind)
{
	nat.notices[nat.notices_count++] = (struct lb_nat_notice){.kind = kind};
	if (kind != LB_NAT_NOTICE_CLOSED || nat.config.eager)
		nat.ring->fn(nat.ring, EPOLLIN);
}

/* No socket can be made here. */
static void a_client_that_cannot_be_rescued_is_prompted_for_its_reset(void **state)
{
	struct lb_nat_backend *shared = begin();
	struct lb_graft *g = flow_of(0, 0);

	nat.sides[0].live |= LB_NAT_HELD;
	notice(LB_NAT_NOTICE_HELD);
	assert_true(shared->flows == 1 && fx.hooked[0] && !fx.probes[LB_LEG_CLIENT]);
	advance(2100);
	assert_true(g->owner == LB_GRAFT_KEPT && !nat.sides[0].live && !shared->flows);
	assert_int_equal(fx.probes[LB_LEG_CLIENT], 1);
}

static void reports_stay_in_the_ring_until_the_worker_has_listeners(void **state)
{
	fx.conntrack_used = true;
	begin();
	lb_nat_shard_stop(shard);
	lb_nat_shard_start(shard, fx.flows);
	nat.notices[nat.notices_count++] = (struct lb_nat_notice){.kind = LB_NAT_NOTICE_CLOSED};
	advance(1000);
	lb_nat_shard_read(shard);
	assert_int_equal(fx.forgotten, 0);
	lb_nat_shard_serve(shard);
	advance(1000);
	assert_int_equal(fx.forgotten, 1);
}

static void an_end_after_a_pause_wakes_the_daemon_and_further_ones_are_polled(void **state)
{
	fx.conntrack_used = true;
	begin();
	advance(1);
	notice(LB_NAT_NOTICE_CLOSED);
	assert_true(fx.forgotten == 1 && nat.config.eager);
	notice(LB_NAT_NOTICE_CLOSED);
	for (unsigned int i = 3; i < 100; i++) {
		assert_false(nat.config.eager);
		notice(LB_NAT_NOTICE_CLOSED);
		advance(LB_NAT_POLL_MS);
		assert_int_equal(fx.forgotten, i);
	}
	advance(LB_NAT_POLL_MS);
	assert_true(nat.config.eager);
	/* The program has read the flag just before it changed. */
	nat.notices[nat.notices_count++] = (struct lb_nat_notice){.kind = LB_NAT_NOTICE_CLOSED};
	advance(LB_NAT_POLL_MS);
	assert_int_equal(fx.forgotten, 100);
}

static void the_next_connection_from_the_same_port_keeps_an_entry(void **state)
{
	fx.conntrack_used = true;
	begin();
	advance(1);
	notice(LB_NAT_NOTICE_CLOSED);
	assert_true(fx.forgotten == 1 && !fx.restored);
	fx.returns = true;
	notice(LB_NAT_NOTICE_CLOSED);
	assert_true(fx.forgotten == 2 && !fx.restored);
	notice(LB_NAT_NOTICE_CLOSED);
	advance(LB_NAT_POLL_MS);
	assert_true(fx.forgotten == 2 && fx.restored == 1);
}

/* Another worker has deleted the entry of that connection before the repair. */
static void a_repair_leaves_no_entry_of_a_connection_that_is_over(void **state)
{
	fx.conntrack_used = true;
	begin();
	advance(1);
	fx.returns = true;
	notice(LB_NAT_NOTICE_CLOSED);
	fx.found = 2;
	close_both_ways(&fx.table[1]);
	advance(2 * LB_NAT_POLL_MS);
	assert_true(fx.restored == 1 && fx.forgotten == 2);
}

static void without_conntrack_no_end_wakes_the_daemon(void **state)
{
	begin();
	notice(LB_NAT_NOTICE_CLOSED);
	advance(130);
	assert_false(nat.config.eager);
	assert_int_equal(fx.forgotten, 0);
}

static struct lb_nat_backend *begin_with_ports(uint16_t count, uint32_t sources)
{
	struct lb_nat_backend *b;

	fx.conntrack_used = true;
	b = begin();
	b->source_count = sources;
	b->cursor = 0;
	nat.config.port_min = 20000;
	nat.config.port_max = 20000 + count - 1;
	return b;
}

static void claims_grow_with_a_burst_and_shrink_slowly(void **state)
{
	struct lb_nat_backend *b = begin_with_ports(10000, 1);

	notice(LB_NAT_NOTICE_FEW_PORTS);
	assert_int_equal(fx.claimed, 32);
	for (int i = 0; i < 3; i++) {
		b->cursor = nat.leases[0].claimed;
		notice(LB_NAT_NOTICE_FEW_PORTS);
	}
	assert_int_equal(nat.leases[0].claimed, b->cursor + 512);
	assert_int_equal(fx.claimed, nat.leases[0].claimed);
	nat.terms.void_ns = lb_clock_ns();
	notice(LB_NAT_NOTICE_FEW_PORTS);
	assert_int_equal(nat.leases[0].claimed, b->cursor + 256);
}

static void each_port_is_claimed_once_and_taken_ones_are_listed(void **state)
{
	struct lb_nat_backend *b = begin_with_ports(100, 3);

	b->source[2].closed = 1;
	fx.taken_port = 20070;
	for (int i = 0; i < 20; i++) {
		notice(LB_NAT_NOTICE_FEW_PORTS);
		b->cursor += 32;
	}
	assert_int_equal(fx.claimed, 200);
	assert_int_equal(nat.taken, lb_nat_taken_key(0, 1, 20070));
	assert_true(nat.leases[0].claimed > 1000000);
}

static void without_nat_no_port_is_claimed_but_at_a_bridge(void **state)
{
	struct lb_nat_backend *b = begin_with_ports(10000, 1);

	b->source[0].ifindex = 3;
	lb_nat_flows_note_masquerading(flows, false);
	notice(LB_NAT_NOTICE_FEW_PORTS);
	assert_true(!fx.claimed && nat.leases[0].claimed > 1000000);
	lb_nat_flows_note_masquerading(flows, true);
	assert_true(nat.terms.void_ns >= nat.leases[0].claimed_ns);
	notice(LB_NAT_NOTICE_FEW_PORTS);
	assert_true(fx.claimed && fx.claimed == nat.leases[0].claimed);

	fx.claimed = 0;
	b->source[0].ifindex = BRIDGE;
	lb_nat_flows_note_masquerading(flows, false);
	lb_nat_void_leases(NULL);
	notice(LB_NAT_NOTICE_FEW_PORTS);
	assert_true(fx.claimed && fx.claimed == nat.leases[0].claimed);
}

static void without_nat_ports_are_claimed_while_backends_have_old_connections(void **state)
{
	begin_with_ports(10000, 1)->source[0].ifindex = 3;
	lb_nat_flows_note_masquerading(flows, false);
	notice(LB_NAT_NOTICE_FEW_PORTS);
	assert_int_equal(fx.claimed, 0);
	nat.stale++;
	lb_nat_flows_note_masquerading(flows, false);
	lb_nat_flows_note_masquerading(flows, false);
	notice(LB_NAT_NOTICE_FEW_PORTS);
	assert_true(fx.claimed && fx.claimed == nat.leases[0].claimed);
}

/* --- the cost of flows that go on ------------------------------------------------------------- */

/* Like flow_of(), between two neighbours on other hosts. */
static struct lb_graft *remote_flow_of(uint32_t pair)
{
	struct lb_graft *g = flow_of(pair, 0);

	fx.route = (struct lb_route){.ifindex = 2, .hop = LB_GRAFT_HOP_PEER, .mtu = 1500};
	for (unsigned int i = 0; i < 2; i++) {
		g->leg[i].ifindex = 2;
		g->leg[i].flags = LB_GRAFT_HOP_PEER << LB_GRAFT_HOP_SHIFT;
	}
	return g;
}

/* The program gets its routes now, after <routings> changes. Its flows begin a second later. */
static void publish_routes(uint32_t routings)
{
	lb_nat_flows_note_routes(flows, routings);
	fx.now_ns = MAX(fx.now_ns, lb_clock_ns()) + SECOND;
}

static void routes_are_looked_up_only_after_a_change(void **state)
{
	begin();
	publish_routes(0);
	remote_flow_of(0);
	advance(3000);
	assert_true(fx.grafts->kept == 1 && !fx.asks);

	/* The program's tables lag behind this change. */
	fx.changes->routings = 1;
	tell_of(LB_CHANGE_ROUTES);
	advance(3000);
	assert_int_equal(fx.asks, 2);
	remote_flow_of(1);
	advance(3000);
	assert_int_equal(fx.asks, 4);

	publish_routes(1);
	remote_flow_of(2);
	advance(3000);
	assert_true(fx.grafts->kept == 3 && fx.asks == 4);
	/* One of several gateways, which may fail. */
	remote_flow_of(3)->leg[1].flags = 1u << LB_GRAFT_HOP_SHIFT;
	advance(3000);
	assert_int_equal(fx.asks, 6);
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
}

static void conntrack_hears_of_many_flows_at_a_time(void **state)
{
	const unsigned int count = 10 * LB_CONNTRACK_BATCH;

	fx.conntrack_used = true;
	begin();
	for (uint32_t i = 0; i < count; i++)
		remote_flow_of(i);
	advance(3000);
	assert_int_equal(fx.held, 2 * count);
	for (uint32_t i = 0; i < count; i++) {
		close_both_ways(&fx.table[i]);
		fx.events[fx.events_count++] = i;
	}
	tell(0);
	advance(1100);
	assert_true(fx.lines == count && fx.forgotten == count && fx.retired == count);
	assert_in_range(fx.batches, 4 * count / LB_CONNTRACK_BATCH, 8 * count / LB_CONNTRACK_BATCH);
	for (uint32_t i = 0; i < count; i++)
		assert_true(fx.table[i].owner == LB_GRAFT_BY_PROGRAM &&
			    !(fx.table[i].leg[0].flags & LB_GRAFT_TRACKED));
}

/* The sweep holds EARLY ports in a second before their claims get old. */
#define EARLY 256u
#define MANY  (EARLY + 20)

/* Makes claims, or spares them, and then begins MANY flows. */
static void begin_many_flows(bool masquerades)
{
	fx.now_ns = lb_clock_ns();
	begin_with_ports(10000, 1)->source[0].ifindex = 2;
	lb_nat_flows_note_masquerading(flows, masquerades);
	notice(LB_NAT_NOTICE_FEW_PORTS);
	fx.now_ns = MAX(fx.now_ns, lb_clock_ns()) + 1;
	for (uint32_t i = 0; i < MANY; i++)
		remote_flow_of(i);
}

static void close_and_linger(uint32_t pair)
{
	close_both_ways(&fx.table[pair]);
	tell(pair);
	advance(1100);
}

static void many_young_flows_keep_their_claims_until_these_get_old(void **state)
{
	uint64_t claimed_ns;

	begin_many_flows(true);
	claimed_ns = nat.leases[0].claimed_ns;
	advance(3000);
	assert_int_equal(fx.held, MANY + EARLY);
	close_and_linger(MANY - 1);
	assert_true(fx.forgotten == 1 && !fx.retired);
	close_and_linger(0);
	assert_true(fx.forgotten == 2 && fx.retired == 1);

	advance((claimed_ns + LB_NAT_CLAIM_NS - fx.now_ns) / 1000000 - 1100);
	assert_int_equal(fx.held, MANY + EARLY);
	advance(2300);
	assert_int_equal(fx.held, MANY + EARLY + 2 * (MANY - 1 - EARLY));
	assert_int_equal(fx.last_held.sport, htons(20000 + MANY - 2));
	close_and_linger(MANY - 2);
	assert_int_equal(fx.retired, 2);
}

static void ports_are_held_at_once_if_their_claims_were_spared(void **state)
{
	begin_many_flows(false);
	fx.grafts->spares_ports = false;
	advance(3000);
	assert_int_equal(fx.held, 2 * MANY);
}

static void ports_are_held_at_once_if_the_host_has_changed(void **state)
{
	begin_many_flows(true);
	lb_nat_void_leases(NULL);
	advance(3000);
	assert_int_equal(fx.held, 2 * MANY);
}

static void all_ports_are_held_for_the_next_daemon(void **state)
{
	begin_many_flows(true);
	advance(3000);
	lb_flow_table_hand_over(fx.flows);
	assert_int_equal(fx.held, 2 * MANY);
	lb_flow_table_take_back(fx.flows);
	close_and_linger(MANY - 1);
	assert_int_equal(fx.retired, 1);
}

static void a_packet_of_the_daemon_leaves_a_claim_behind(void **state)
{
	begin_many_flows(true);
	advance(3000);
	assert_int_equal(lb_graft_probe_peer(&fx.table[MANY - 1], LB_LEG_BACKEND), 0);
	assert_true(fx.held == MANY + EARLY + 1 && fx.retired == 1 && !fx.forgotten);
	lb_flow_table_end(fx.flows, MANY - 1, LB_REASON_KILLED);
	assert_int_equal(fx.retired, 2);
}

#undef TEST
static void a_ring_that_never_runs_empty_gets_one_slice_in_each_iteration(void **state)
{
	begin();
	nat.flooded = true;
	advance(1);
	for (unsigned int i = 1; i <= 5; i++) {
		struct lb_task *t = fx.again;

		assert_int_equal(nat.slices, i);
		assert_non_null(t);
		fx.again = NULL;
		nat.flooded = i < 5;
		t->fn(t);
	}
	assert_null(fx.again);
	nat.flooded = true;
	lb_nat_shard_read(shard);
	assert_in_range(nat.slices, 20, 100);
}

static void lost_records_get_a_warning_once_a_minute_and_at_the_stop(void **state)
{
	int log = memfd_create("log", MFD_CLOEXEC), saved = dup(STDERR_FILENO);
	char said[4096] = "";

	nat.lost = 100; /* by an earlier daemon */
	begin();
	dup2(log, STDERR_FILENO);
	for (int i = 0; i < 10; i++) {
		flow_of(0, 0)->stage = LB_GRAFT_OPENING;
		nat.lost += 2;
		advance(9000);
	}
	lb_nat_shard_read(shard);
	dup2(saved, STDERR_FILENO);
	assert_true(pread(log, said, sizeof(said) - 1, 0) > 0);
	assert_non_null(strstr(said, "nat: 2 connections missing"));
	assert_non_null(strstr(said, "nat: 12 connections missing"));
	assert_non_null(strstr(said, "nat: 6 connections missing"));
	close(log);
	close(saved);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, nat_setup, nat_teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_flow_that_ended_in_the_kernel_is_counted_and_logged),
		TEST(ends_are_read_at_short_intervals_while_there_are_many),
		TEST(the_shard_dozes_from_the_last_flow_to_the_next),
		TEST(a_client_that_no_backend_accepted_is_logged_without_one),
		TEST(a_flow_without_a_known_backend_is_logged_with_its_address),
		TEST(a_flow_comes_to_the_flow_table_when_it_is_a_second_old),
		TEST(a_flow_that_ends_while_it_is_taken_over_stays_with_the_program),
		TEST(flows_that_open_or_have_ended_are_left_alone),
		TEST(a_cut_resets_a_handshake_without_taking_it_over),
		TEST(a_cut_also_ends_young_flows),
		TEST(a_walk_finds_young_flows),
		TEST(the_program_gets_all_pairs_when_it_runs_short),
		TEST(the_daemon_takes_pairs_back_when_it_runs_short),
		TEST(each_pair_is_swept_once_a_second_while_there_are_flows),
		TEST(a_new_daemon_leaves_the_pairs_of_the_program_alone),
		TEST(a_daemon_without_the_path_takes_its_pairs_back),
		TEST(the_entry_of_an_earlier_daemon_is_used_again),
		TEST(a_removed_backend_is_held_until_its_last_flow_is_recorded),
		TEST(the_path_comes_back_when_the_next_daemon_fails),
		TEST(refusals_count_as_failures_of_the_backend),
		TEST(a_syn_is_repeated_in_time_for_the_daemon_to_take_its_try_over),
		TEST(a_flow_of_a_rule_that_is_gone_gets_no_reminder),
		TEST(a_client_in_the_queue_gets_the_slot_of_a_flow_that_has_ended),
		TEST(a_client_that_cannot_be_rescued_is_prompted_for_its_reset),
		TEST(reports_stay_in_the_ring_until_the_worker_has_listeners),
		TEST(an_end_after_a_pause_wakes_the_daemon_and_further_ones_are_polled),
		TEST(the_next_connection_from_the_same_port_keeps_an_entry),
		TEST(a_repair_leaves_no_entry_of_a_connection_that_is_over),
		TEST(without_conntrack_no_end_wakes_the_daemon),
		TEST(claims_grow_with_a_burst_and_shrink_slowly),
		TEST(each_port_is_claimed_once_and_taken_ones_are_listed),
		TEST(without_nat_no_port_is_claimed_but_at_a_bridge),
		TEST(without_nat_ports_are_claimed_while_backends_have_old_connections),
		TEST(routes_are_looked_up_only_after_a_change),
		TEST(conntrack_hears_of_many_flows_at_a_time),
		TEST(many_young_flows_keep_their_claims_until_these_get_old),
		TEST(ports_are_held_at_once_if_their_claims_were_spared),
		TEST(ports_are_held_at_once_if_the_host_has_changed),
		TEST(all_ports_are_held_for_the_next_daemon),
		TEST(a_packet_of_the_daemon_leaves_a_claim_behind),
		TEST(a_ring_that_never_runs_empty_gets_one_slice_in_each_iteration),
		TEST(lost_records_get_a_warning_once_a_minute_and_at_the_stop),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
