/* SPDX-License-Identifier: MIT */
/*
 * The flow table with a table in memory and a simulated clock. The tests write what the BPF program
 * would write into the table, and record what the flow table would send.
 */
#include "tcp/table/table.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "rule/limits/client_connection_limit.h"
#include "unit/tcp/table/table.h"

static void close_both_ways(struct lb_graft *g)
{
	g->leg[0].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	g->leg[1].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
}

static void fold(void *arg, const struct lb_flow_ref *f)
{
	f->store->ops->count_bytes(f);
}

static struct lb_flow_cursor folder(void)
{
	return (struct lb_flow_cursor){.store = lb_flow_table_store(fx.flows),
				       .visitor = {.visit = fold, .with_ended = true}};
}

/*
 * Counts the bytes of all flows, as a scrape of the metrics does. Returns how many slices that
 * takes.
 */
static unsigned int fold_all(void)
{
	struct lb_flow_cursor at = folder();
	unsigned int slices = 1;

	while (lb_flow_slice(&at))
		slices++;
	return slices;
}

/* --- tests ------------------------------------------------------------------------------------ */

static void two_acknowledged_fins_are_written_down_at_once_and_linger(void **state)
{
	start();
	close_both_ways(living(0));
	fx.table[0].leg[0].flags |= LB_GRAFT_RST; /* a reset after both FINs */
	tell(0);
	assert_counted_out(LB_REASON_DONE);
	assert_non_null(strstr(fx.line, " rule=web client=192.0.2.9:4000 "
					"backend=backend.example:80 carrier=graft why=none "
					"reason=done up=700 down=900 duration_ms=5000 "));
	advance(900);
	assert_int_equal(fx.table[0].stage, LB_GRAFT_FULL);
	advance(200);
	assert_gone(0);
	assert_int_equal(fx.lines, 1);
	assert_int_equal(fx.resets_count, 0);
}

/*
 * The next daemon is about to take over. A session leaves its flow to the next daemon, and the flow
 * ends before this flow table has released the others.
 */
static void a_flow_left_to_the_next_daemon_is_not_counted_out_here(void **state)
{
	start();
	living(0);
	lb_grafts_lend(fx.grafts, true);
	close_both_ways(graft(1));
	tell(1);
	advance(5000);
	assert_int_equal(fx.table[1].owner, LB_GRAFT_KEPT);
	assert_int_equal(fx.lines, 0);
	lb_flow_table_hand_over(fx.flows);
	assert_int_equal(fx.grafts->kept, 0);
}

/* This daemon still accepts clients, so its limits must not forget the flows. */
static void a_flow_that_another_daemon_has_keeps_its_slot_until_it_ends(void **state)
{
	start();
	living(0);
	living(1);
	lb_flow_table_hand_over(fx.flows);
	assert_int_equal(fx.grafts->kept, 0);
	assert_int_equal(fx.backend.active, 2);
	/* The other daemon has removed the first flow, and uses its entry again. */
	fx.table[0].accept_ns++;
	advance(200);
	assert_int_equal(fx.backend.active, 1);
	lb_flow_table_take_back(fx.flows);
	assert_int_equal(fx.backend.active, 2);
	close_both_ways(&fx.table[0]);
	close_both_ways(&fx.table[1]);
	tell(0);
	tell(1);
	assert_int_equal(fx.backend.active, 0);
}

static void a_flow_that_lingers_through_a_failed_takeover_is_removed_in_time(void **state)
{
	start();
	close_both_ways(living(0));
	tell(0);
	lb_flow_table_hand_over(fx.flows);
	advance(300);
	lb_flow_table_take_back(fx.flows);
	advance(600);
	assert_int_equal(fx.table[0].stage, LB_GRAFT_FULL);
	advance(200);
	assert_gone(0);
	assert_int_equal(fx.lines, 1);
}

static void a_failed_takeover_costs_no_port(void **state)
{
	start();
	living(0);
	living(1);
	lb_flow_table_hand_over(fx.flows);
	/* The other daemon removes the first flow. */
	memset(&fx.table[0], 0, sizeof(fx.table[0]));
	lb_flow_table_take_back(fx.flows);
	assert_true(lb_ports_may_graft(fx.ports, PORT_MIN));
	assert_false(lb_ports_may_graft(fx.ports, PORT_MIN + 1));
	close_both_ways(&fx.table[1]);
	tell(1);
	advance(1100);
	assert_gone(1);
}

static void a_half_closed_flow_lives(void **state)
{
	start();
	living(0)->leg[0].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	tell(0);
	advance(5000);
	assert_true(!fx.lines && fx.hooked[0] && fx.hooked[1]);
}

static void a_reset_is_believed_after_silence(void **state)
{
	start();
	living(0)->leg[1].flags |= LB_GRAFT_RST;
	tell(0);
	assert_int_equal(fx.lines, 0);
	advance(1100);
	assert_counted_out(LB_REASON_RESET_BY_BACKEND);
	assert_gone(0);
}

/* The client resets the flow. A packet arrives on <leg> 800 ms later, and then 400 ms pass. */
static struct lb_graft *reset_and_heard_from(unsigned int leg)
{
	struct lb_graft *g;

	start();
	g = living(0);
	g->leg[LB_LEG_CLIENT].flags |= LB_GRAFT_RST;
	tell(0);
	advance(800);
	g->leg[leg].last_ns = fx.now_ns;
	advance(400);
	return g;
}

static void a_reset_that_the_flow_survives_is_taken_back(void **state)
{
	struct lb_graft *g = reset_and_heard_from(LB_LEG_CLIENT);

	assert_int_equal(fx.lines, 0);
	assert_int_equal(g->leg[0].flags & LB_GRAFT_RST, 0);
	assert_true(fx.hooked[0]);
	/* A later reset, which the flow does not survive, still counts. */
	g->leg[0].flags |= LB_GRAFT_RST;
	tell(0);
	advance(1100);
	assert_counted_out(LB_REASON_RESET_BY_CLIENT);
}

/*
 * The backend has not heard of the reset, or repeats lost data. Only a packet of the client, which
 * sent the reset, can take it back.
 */
static void a_peer_that_speaks_on_takes_no_reset_back(void **state)
{
	(void)reset_and_heard_from(LB_LEG_BACKEND);
	assert_counted_out(LB_REASON_RESET_BY_CLIENT);
	assert_gone(0);
}

static void an_event_that_was_lost_is_found_by_the_sweep(void **state)
{
	start();
	close_both_ways(living(0));
	advance(1100);
	assert_counted_out(LB_REASON_DONE);
	advance(1100);
	assert_gone(0);
}

static void a_flow_that_is_cut_is_reset_with_the_numbers_its_peers_expect(void **state)
{
	start();
	living(0);
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
	assert_counted_out(LB_REASON_DRAINED);
	assert_gone(0);
	assert_int_equal(fx.resets_count, 2);
	assert_int_equal(ntohs(fx.resets[0].to.in4.sin_port), 4000);
	assert_int_equal(fx.resets[0].seq, 1111);
	assert_int_equal(ntohs(fx.resets[1].to.in4.sin_port), 80);
	assert_int_equal(fx.resets[1].seq, 2222);
}

static void data_keeps_a_flow_alive_and_bare_packets_do_not(void **state)
{
	struct lb_graft *g;

	start();
	g = living(0);
	advance(50000);
	g->leg[1].data_ns = fx.now_ns;
	advance(50000);
	assert_int_equal(fx.lines, 0);
	g->leg[0].last_ns = fx.now_ns;
	advance(12500);
	assert_counted_out(LB_REASON_IDLE);
}

static void a_flow_is_not_closed_early_because_the_clock_of_the_programs_lags(void **state)
{
	struct lb_graft *g;

	start();
	g = living(0);
	advance(50000);
	g->leg[0].data_ns = fx.now_ns;
	advance(50000);
	for (int ms = 0; ms < 3000; ms++) {
		g->leg[0].data_ns = fx.now_ns - (fx.config.timeouts.idle_ms + 15) * 1000000;
		advance(1);
	}
	assert_int_equal(fx.lines, 0);
	advance(1100);
	assert_counted_out(LB_REASON_IDLE);
}

/*
 * The backend has closed, and the client has acknowledged that. All data of both peers has arrived.
 */
static struct lb_graft *closed_by_its_backend(void)
{
	struct lb_graft *g;

	fx.config.timeouts.half_closed_ms = 10000;
	start();
	g = living(0);
	g->leg[LB_LEG_CLIENT].seq_end = 2222;
	g->leg[LB_LEG_BACKEND].seq_end = g->leg[LB_LEG_CLIENT].ack_max - 1;
	g->leg[LB_LEG_BACKEND].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	return g;
}

static void a_flow_that_rests_half_closed_ends_with_a_fin_to_both(void **state)
{
	(void)closed_by_its_backend();
	advance(9000);
	assert_int_equal(fx.lines, 0);
	advance(2500);
	assert_counted_out(LB_REASON_HALF_CLOSED);
	assert_true(fx.parted == 2 && !fx.resets_count);
	/* The client gets the backend's FIN again. The backend gets a new FIN. */
	assert_int_equal(fx.returned[LB_LEG_CLIENT].seq, 1110);
	assert_int_equal(fx.returned[LB_LEG_CLIENT].ack, 2222);
	assert_int_equal(fx.returned[LB_LEG_BACKEND].seq, 2222);
	assert_int_equal(fx.returned[LB_LEG_BACKEND].ack, 1111);
	assert_false(fx.hooked[0] || fx.hooked[1]);
	advance(1100);
	assert_gone(0);
}

static void a_half_closed_flow_that_has_something_under_way_goes_on(void **state)
{
	struct lb_graft *g = closed_by_its_backend();

	g->leg[LB_LEG_BACKEND].flags &= ~(uint32_t)LB_GRAFT_FIN_ACKED; /* the client downloads */
	advance(15000);
	assert_int_equal(fx.lines, 0);
	g->leg[LB_LEG_BACKEND].flags |= LB_GRAFT_FIN_ACKED;
	g->leg[LB_LEG_CLIENT].seq_end += 5; /* the backend has not acknowledged these yet */
	advance(15000);
	assert_int_equal(fx.lines, 0);
	g->leg[LB_LEG_BACKEND].ack_max += 5;
	g->leg[LB_LEG_BACKEND].edge = g->leg[LB_LEG_BACKEND].ack_max; /* closed window */
	advance(15000);
	assert_int_equal(fx.lines, 0);
	g->leg[LB_LEG_BACKEND].edge += 65535;
	g->leg[LB_LEG_CLIENT].data_ns = fx.now_ns;
	advance(9000);
	assert_int_equal(fx.lines, 0);
	advance(2500);
	assert_counted_out(LB_REASON_HALF_CLOSED);
}

static void a_client_that_closed_first_waits_for_its_answer(void **state)
{
	struct lb_graft *g = closed_by_its_backend();

	g->leg[LB_LEG_BACKEND].flags = 0;
	g->leg[LB_LEG_CLIENT].flags = LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	advance(50000);
	assert_int_equal(fx.lines, 0);
}

/* --- slots in the connection limits ----------------------------------------------------------- */

static void a_slot_is_free_before_the_last_acknowledgement(void **state)
{
	struct lb_graft *g;

	start();
	g = living(0);
	g->leg[0].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	g->leg[1].flags |= LB_GRAFT_FIN;
	tell(0);
	assert_true(!fx.backend.active && !fx.lines);
	g->leg[1].flags |= LB_GRAFT_FIN_ACKED;
	tell(0);
	assert_counted_out(LB_REASON_DONE);
}

static void a_reset_that_is_taken_back_takes_the_slot_back(void **state)
{
	struct lb_graft *g;

	start();
	g = living(0);
	g->leg[LB_LEG_CLIENT].flags |= LB_GRAFT_RST;
	tell(0);
	assert_int_equal(fx.backend.active, 0);
	advance(800);
	g->leg[LB_LEG_CLIENT].last_ns = fx.now_ns;
	advance(1300);
	assert_int_equal(fx.backend.active, 1);
	assert_int_equal(fx.lines, 0);
}

static unsigned int left_count;

static void on_release(struct lb_graft_slots *slots)
{
	left_count++;
}

/*
 * The session is about to leave its flow to the flow table, and would hear of the flow's end only
 * about 20 ms later.
 */
static void a_session_that_still_has_the_flow_loses_its_slots_at_once(void **state)
{
	struct lb_graft_slots slots = {.release = on_release};
	struct lb_graft *g;

	left_count = 0;
	start();
	g = living(0);
	g->owner = LB_GRAFT_SESSION;
	lb_grafts_lend_slots(fx.grafts, 0, &slots);
	tell(0);
	assert_int_equal(left_count, 0);
	close_both_ways(g);
	tell(0);
	tell(0);
	assert_int_equal(left_count, 1);
	lb_grafts_lend_slots(fx.grafts, 0, &slots);
	lb_grafts_lend_slots(fx.grafts, 0, NULL);
	advance(50);
	assert_int_equal(left_count, 1);
}

static void a_flow_ends_at_its_lifetime(void **state)
{
	struct lb_graft *g;

	fx.config.timeouts.max_lifetime_ms = 20000;
	start();
	g = living(0); /* five seconds old */
	advance(14000);
	g->leg[0].data_ns = fx.now_ns;
	assert_int_equal(fx.lines, 0);
	advance(2500);
	assert_counted_out(LB_REASON_MAX_LIFETIME);
}

static void a_cut_ends_what_lives_and_leaves_what_has_ended(void **state)
{
	start();
	living(0);
	close_both_ways(living(1));
	tell(1);
	assert_int_equal(fx.lines, 1);
	cut(LB_FLOWS_OF_RULE(7), LB_REASON_DRAINED);
	assert_int_equal(fx.counters[0].ends[LB_REASON_DRAINED], 1);
	assert_int_equal(fx.counters[0].ends[LB_REASON_DONE], 1);
	assert_int_equal(fx.lines, 2);
	assert_int_equal(fx.resets_count, 2);
	assert_gone(0);
}

static void a_cut_of_another_rule_cuts_nobody(void **state)
{
	start();
	living(0);
	cut(LB_FLOWS_OF_RULE(8), LB_REASON_DRAINED);
	assert_false(fx.lines);
}

static void a_pair_that_a_session_still_owns_is_left_alone(void **state)
{
	struct lb_graft *g;

	start();
	g = living(0);
	g->owner = LB_GRAFT_SESSION;
	close_both_ways(g);
	tell(0);
	advance(5000);
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
	assert_true(!fx.lines && !fx.resets_count);
}

static void bytes_are_folded_once(void **state)
{
	struct lb_graft *g;

	start();
	g = living(0);
	g->counted_bytes[0] = 100; /* bytes that the session has already counted */
	fold_all();
	fold_all();
	assert_int_equal(fx.counters[0].bytes[0], 600);
	assert_int_equal(fx.counters[0].bytes[1], 900);
	g->leg[0].bytes += 50;
	close_both_ways(g);
	tell(0);
	assert_int_equal(fx.counters[0].bytes[0], 650);
	assert_int_equal(fx.counters[0].carrier_bytes[LB_CARRIER_GRAFT], 1550);
}

static void a_backend_with_many_flows_is_cut_in_slices(void **state)
{
	struct lb_flow_cursor at = {
		.visitor = LB_FLOW_CUTTER(LB_FLOWS_OF_BACKEND(11), LB_REASON_BACKEND_DOWN)};

	start();
	at.store = lb_flow_table_store(fx.flows);
	for (uint32_t i = 0; i < PAIRS; i++)
		living(i);
	for (bool more = true; more; fx.resets_count = 0) {
		more = lb_flow_slice(&at);
		assert_in_range(fx.resets_count, 2, 2 * 16);
	}
	assert_int_equal(fx.counters[0].ends[LB_REASON_BACKEND_DOWN], PAIRS);
	assert_int_equal(fx.backend.active, 0);
}

static void one_slice_of_the_table_is_folded_at_a_time(void **state)
{
	struct lb_flow_cursor at;

	start();
	living(0);
	for (uint32_t i = 1; i < PAIRS; i++)
		living(i);
	at = folder();
	assert_true(lb_flow_slice(&at));
	assert_int_equal(fx.counters[0].bytes[0], 1024 * 700);
	assert_int_equal(fold_all(), PAIRS / 1024);
	assert_int_equal(fx.counters[0].bytes[0], PAIRS * 700);
}

/* The backend has sent its first byte after the session had left the flow. */
static void a_first_byte_is_counted_once_if_the_session_has_not(void **state)
{
	struct lb_graft *g;

	start();
	g = living(0);
	g->leg[1].start.connected_us = 2000000;
	fold_all();
	assert_int_equal(fx.counters[0].first_byte_sum_us, 0);
	g->leg[1].first_ns = g->accept_ns + 2 * SECOND + 30000000;
	fold_all();
	fold_all();
	assert_int_equal(fx.counters[0].first_byte_sum_us, 30000);
	assert_int_equal(fx.counters[0].first_bytes[6], 1);
	close_both_ways(g);
	tell(0);
	assert_int_equal(fx.counters[0].first_byte_sum_us, 30000);
	assert_non_null(strstr(fx.line, " first_byte_ms=30.0 "));

	g = living(1);
	g->leg[1].first_ns = g->accept_ns;
	g->first_counted = true;
	fold_all();
	assert_int_equal(fx.counters[0].first_byte_sum_us, 30000);
	assert_int_equal(fx.counters[0].first_bytes[0], 0);
}

static void a_new_daemon_takes_over_what_is_grafted(void **state)
{
	struct lb_graft *g = graft(3);

	g->due_ns = 7;
	start();
	assert_int_equal(lb_flow_table_adopted(fx.flows), 1);
	assert_int_equal(fx.counters[0].active, 1);
	assert_int_equal(fx.backend.active, 1);
	assert_false(lb_ports_may_graft(fx.ports, 20003));
	close_both_ways(g);
	tell(3);
	assert_counted_out(LB_REASON_DONE);
}

static void what_ended_while_no_daemon_ran_is_written_down(void **state)
{
	close_both_ways(graft(3));
	/* The port allocator of the previous daemon is gone, too. */
	lb_ports_release(fx.ports, 20003);
	start();
	/*
	 * The flow is logged only when this daemon is sure to start. Otherwise the next daemon
	 * would log it again.
	 */
	assert_int_equal(fx.lines, 0);
	advance(1100);
	assert_counted_out(LB_REASON_DONE);
	advance(1100);
	assert_gone(3);
}

static void a_flow_of_a_rule_that_is_gone_lives_on_without_a_name(void **state)
{
	struct lb_graft *g = graft(2);

	g->rule_hash++;
	start();
	assert_int_equal(lb_flow_table_adopted(fx.flows), 1);
	assert_int_equal(fx.counters[0].active, 0);
	close_both_ways(g);
	tell(2);
	assert_int_equal(fx.lines, 1);
	assert_non_null(strstr(fx.line, " rule=- client=192.0.2.9:4000 backend=192.0.2.1:80 "));
}

static void a_flow_finds_its_renamed_rule_by_the_address(void **state)
{
	struct lb_graft *g = graft(2);
	const uint32_t hash = g->rule_hash++;
	struct lb_listen_config at;

	lb_graft_own(g, LB_LEG_CLIENT, &at.addr);
	at.port_max = lb_addr_port(&at.addr);
	fx.config.listen_on = &at;
	fx.config.listen_on_count = 1;
	start();
	assert_int_equal(fx.counters[0].active, 1);
	assert_int_equal(g->rule_hash, hash);
	fx.config.listen_on_count = 0;
}

/* A reload that removes a rule leaves its index free, so the rules behind it keep theirs. */
static void a_flow_finds_its_rule_behind_one_that_was_removed(void **state)
{
	struct lb_rule rules[] = {{.config = NULL}, fx.rule};
	const struct lb_flow_table_opts opts = {.account = &fx.account,
						.shard.count = 1,
						.grafts = fx.grafts,
						.source = fx.source,
						.rules = rules,
						.rules_count = 2,
						.ports = fx.port_pool};

	graft(2);
	assert_int_equal(lb_flow_table_new(&fx.flows, &opts), 0);
	assert_ptr_equal(lb_grafts_owner(fx.grafts, 2)->rule, &rules[1]);
	assert_int_equal(fx.counters[0].active, 1);
	lb_flow_table_free(&fx.flows);
}

/* The session had already written the flow's record, and its sockets held no more data. */
static void what_was_about_to_be_left_is_taken_over(void **state)
{
	struct lb_graft *g = graft(3);

	g->owner = LB_GRAFT_SESSION;
	start();
	assert_int_equal(lb_flow_table_adopted(fx.flows), 1);
	assert_int_equal(fx.counters[0].active, 1);
	assert_int_equal(fx.resets_count, 0);
	close_both_ways(g);
	tell(3);
	assert_counted_out(LB_REASON_DONE);
}

static void what_was_not_grafted_yet_died_with_its_daemon(void **state)
{
	graft(1)->stage = LB_GRAFT_PASS;
	graft(2)->stage = LB_GRAFT_SPLIT;
	graft(4)->owner = LB_GRAFT_LINGERS;
	start();
	assert_int_equal(lb_flow_table_adopted(fx.flows), 0);
	for (uint32_t i = 0; i < PAIRS; i++) {
		assert_int_equal(fx.table[i].stage, LB_GRAFT_FREE);
		assert_false(fx.hooked[i * 2] || fx.hooked[i * 2 + 1]);
	}
	/*
	 * In stage PASS, the kernel has told the peers that the flow has ended. In stage SPLIT,
	 * only the daemon can.
	 */
	assert_true(fx.resets_count == 2 && !fx.lines);
	for (uint32_t i = 0, pair; i < PAIRS; i++)
		assert_int_equal(lb_grafts_get(fx.grafts, &pair), 0);
}

static void what_a_late_packet_writes_into_a_free_entry_is_not_inherited(void **state)
{
	static const struct lb_graft zero;
	uint32_t pair;

	assert_int_equal(lb_grafts_get(fx.grafts, &pair), 0);
	lb_grafts_put(fx.grafts, pair);
	LB_GRAFT_PASSED(&fx.table[pair].leg[1]) = 0x467f61f4;
	fx.table[pair].leg[1].flags = LB_GRAFT_SEEN | LB_GRAFT_PROVEN;
	for (uint32_t i = 0; i < PAIRS; i++) {
		assert_int_equal(lb_grafts_get(fx.grafts, &pair), 0);
		assert_memory_equal(&fx.table[pair], &zero, sizeof(zero));
	}
}

static void an_entry_rests_until_all_other_free_ones_were_used(void **state)
{
	for (uint32_t i = 0, pair; i < 3 * PAIRS; i++) {
		assert_int_equal(lb_grafts_get(fx.grafts, &pair), 0);
		assert_int_equal(pair, i % PAIRS);
		lb_grafts_put(fx.grafts, pair);
	}
}

static void of_one_backend_only_its_own_are_cut(void **state)
{
	start();
	living(0);
	cut(LB_FLOWS_OF_BACKEND(12), LB_REASON_BACKEND_DOWN);
	assert_int_equal(fx.counters[0].ends[LB_REASON_BACKEND_DOWN], 0);
	cut(LB_FLOWS_OF_BACKEND(11), LB_REASON_BACKEND_DOWN);
	assert_int_equal(fx.counters[0].ends[LB_REASON_BACKEND_DOWN], 1);
}

static void a_graft_counts_for_its_client_until_its_end(void **state)
{
	struct lb_client_connection_limit *limit;
	struct lb_addr client;

	assert_int_equal(lb_client_connection_limit_new(&limit, 1), 0);
	assert_int_equal(lb_addr_parse("192.0.2.9:1", &client), 0);
	fx.rule.client_connection_limit = limit;
	graft(0);
	start();
	assert_int_equal(lb_client_connection_limit_clients(limit), 1);
	assert_false(lb_client_connection_limit_take(limit, &client, 0));
	cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
	advance(2000);
	assert_int_equal(lb_client_connection_limit_clients(limit), 0);
	lb_client_connection_limit_free(&limit);
}

static void a_client_that_a_header_named_is_counted_and_written_down(void **state)
{
	static const char *const texts[] = {"198.51.100.7:5", "[2001:db8::7]:5"};

	for (uint32_t i = 0; i < LB_ARRAY_SIZE(texts); i++) {
		struct lb_client_connection_limit *limit;
		struct lb_addr client;
		char want[128];

		teardown(state);
		setup(state);
		assert_int_equal(lb_client_connection_limit_new(&limit, 1), 0);
		assert_int_equal(lb_addr_parse(texts[i], &client), 0);
		fx.rule.client_connection_limit = limit;
		lb_graft_set_client(graft(0), &client);
		start();
		assert_false(lb_client_connection_limit_take(limit, &client, 0));
		cut(LB_FLOWS_ALL, LB_REASON_DRAINED);
		advance(2000);
		assert_int_equal(lb_client_connection_limit_clients(limit), 0);
		snprintf(want, sizeof(want), " client=%s backend=", texts[i]);
		assert_non_null(strstr(fx.line, want));
		lb_client_connection_limit_free(&limit);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(two_acknowledged_fins_are_written_down_at_once_and_linger),
		TEST(a_flow_left_to_the_next_daemon_is_not_counted_out_here),
		TEST(a_flow_that_another_daemon_has_keeps_its_slot_until_it_ends),
		TEST(a_flow_that_lingers_through_a_failed_takeover_is_removed_in_time),
		TEST(a_failed_takeover_costs_no_port),
		TEST(a_half_closed_flow_lives),
		TEST(a_reset_is_believed_after_silence),
		TEST(a_reset_that_the_flow_survives_is_taken_back),
		TEST(a_peer_that_speaks_on_takes_no_reset_back),
		TEST(an_event_that_was_lost_is_found_by_the_sweep),
		TEST(a_flow_that_is_cut_is_reset_with_the_numbers_its_peers_expect),
		TEST(data_keeps_a_flow_alive_and_bare_packets_do_not),
		TEST(a_flow_is_not_closed_early_because_the_clock_of_the_programs_lags),
		TEST(a_flow_that_rests_half_closed_ends_with_a_fin_to_both),
		TEST(a_half_closed_flow_that_has_something_under_way_goes_on),
		TEST(a_client_that_closed_first_waits_for_its_answer),
		TEST(a_slot_is_free_before_the_last_acknowledgement),
		TEST(a_reset_that_is_taken_back_takes_the_slot_back),
		TEST(a_session_that_still_has_the_flow_loses_its_slots_at_once),
		TEST(a_flow_ends_at_its_lifetime),
		TEST(a_cut_ends_what_lives_and_leaves_what_has_ended),
		TEST(a_cut_of_another_rule_cuts_nobody),
		TEST(what_a_late_packet_writes_into_a_free_entry_is_not_inherited),
		TEST(an_entry_rests_until_all_other_free_ones_were_used),
		TEST(of_one_backend_only_its_own_are_cut),
		TEST(a_graft_counts_for_its_client_until_its_end),
		TEST(a_client_that_a_header_named_is_counted_and_written_down),
		TEST(a_pair_that_a_session_still_owns_is_left_alone),
		TEST(bytes_are_folded_once),
		TEST(a_backend_with_many_flows_is_cut_in_slices),
		TEST(one_slice_of_the_table_is_folded_at_a_time),
		TEST(a_first_byte_is_counted_once_if_the_session_has_not),
		TEST(a_new_daemon_takes_over_what_is_grafted),
		TEST(what_ended_while_no_daemon_ran_is_written_down),
		TEST(a_flow_of_a_rule_that_is_gone_lives_on_without_a_name),
		TEST(a_flow_finds_its_renamed_rule_by_the_address),
		TEST(a_flow_finds_its_rule_behind_one_that_was_removed),
		TEST(what_was_about_to_be_left_is_taken_over),
		TEST(what_was_not_grafted_yet_died_with_its_daemon),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
