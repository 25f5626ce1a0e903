/* SPDX-License-Identifier: MIT */
/* Grafted flows that hang, and ones that only seem to hang, seen through the flow table. */
#include "tcp/table/check/stall.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "unit/tcp/table/table.h"

/* The client has sent a request that the backend has not acknowledged. */
static struct lb_graft *with_a_question(void)
{
	struct lb_graft *g;

	fx.config.timeouts.idle_ms = 0;
	start();
	g = living(0);
	g->leg[LB_LEG_BACKEND].edge = g->leg[LB_LEG_BACKEND].ack_max + 60000;
	g->leg[LB_LEG_CLIENT].seq_end = g->leg[LB_LEG_BACKEND].ack_max + 100;
	return g;
}

static void send_again(struct lb_graft_leg *leg)
{
	leg->last_ns = fx.now_ns;
	leg->came.packets++;
	leg->came.payload += 100;
}

/* The client repeats its request, as TCP does. <echo>: the backend answers each time. */
static void repeat(struct lb_graft *g, bool echo)
{
	static const unsigned int waits_ms[] = {200, 400, 800, 1600, 3200, 6400};

	for (unsigned int i = 0; i < LB_ARRAY_SIZE(waits_ms) && !fx.lines; i++) {
		advance(waits_ms[i]);
		send_again(&g->leg[LB_LEG_CLIENT]);
		g->leg[LB_LEG_BACKEND].came.packets += echo;
	}
}

static void packets_that_are_lost_between_living_hosts_end_the_flow(void **state)
{
	struct lb_graft *g = with_a_question();

	fx.answers[LB_LEG_BACKEND] = true;
	repeat(g, false);
	advance(2000);
	assert_counted_out(LB_REASON_STALLED);
	assert_int_equal(fx.grafts->trust.stalls[LB_GRAFT_LOST], 1);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 1);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns + 61 * SECOND), 0);
}

static void a_path_that_loses_large_probes_gives_the_sender_time_to_find_its_mtu(void **state)
{
	struct lb_graft *g = with_a_question();

	g->leg[LB_LEG_CLIENT].seq_end += 2000;
	g->leg[LB_LEG_CLIENT].mtu = g->leg[LB_LEG_BACKEND].mtu = 1500;
	fx.answers[LB_LEG_BACKEND] = fx.narrow = true;
	repeat(g, false);
	repeat(g, false);
	assert_int_equal(fx.lines, 0);
	repeat(g, false);
	repeat(g, false);
	assert_counted_out(LB_REASON_STALLED);
}

/* The client repeats its request once more after <ms>, and the backend loses every tenth probe. */
static void repeat_in_a_bad_network(struct lb_graft *g, unsigned int ms)
{
	struct lb_graft_leg *client = &g->leg[LB_LEG_CLIENT], *backend = &g->leg[LB_LEG_BACKEND];

	for (unsigned int waited = 0; waited < ms && !fx.lines; waited += 100) {
		uint32_t before = backend->came.packets;

		advance(100);
		backend->came.packets -= (backend->came.packets - before) / 10;
	}
	send_again(client);
}

static void a_network_that_loses_our_packets_too_gives_the_flow_more_time(void **state)
{
	struct lb_graft *g = with_a_question();
	unsigned int ms = 200;

	fx.answers[LB_LEG_BACKEND] = true;
	for (; ms <= 12800; ms *= 2)
		repeat_in_a_bad_network(g, ms);
	assert_int_equal(fx.lines, 0);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
	for (; ms <= 102400 && !fx.lines; ms *= 2)
		repeat_in_a_bad_network(g, ms);
	assert_counted_out(LB_REASON_STALLED);
}

static void a_full_queue_that_takes_only_small_packets_ends_no_flow(void **state)
{
	struct lb_graft *g = with_a_question();

	fx.answers[LB_LEG_BACKEND] = true;
	fx.echo_loss[LB_LEG_BACKEND] = 2;
	for (unsigned int ms = 200; ms <= 204800; ms *= 2) {
		advance(ms);
		send_again(&g->leg[LB_LEG_CLIENT]);
	}
	assert_int_equal(fx.lines, 0);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
}

static void a_receiver_that_answers_and_takes_nothing_is_waited_for(void **state)
{
	fx.answers[LB_LEG_BACKEND] = true;
	repeat(with_a_question(), true);
	advance(60000);
	assert_int_equal(fx.lines, 0);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
}

static void a_silent_host_is_counted_and_bars_nobody(void **state)
{
	repeat(with_a_question(), false);
	advance(60000);
	assert_int_equal(fx.lines, 0);
	assert_int_equal(fx.grafts->trust.stalls[LB_GRAFT_HOST_SILENT], 1);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
}

/*
 * The host's network was down. Data that was sent in the meantime is repeated only after seconds.
 */
static void a_host_that_comes_back_has_time_to_hear_of_the_question(void **state)
{
	repeat(with_a_question(), false);
	fx.answers[LB_LEG_BACKEND] = true;
	advance(12000);
	assert_int_equal(fx.lines, 0);
	assert_int_equal(fx.grafts->trust.stalls[LB_GRAFT_LOST], 0);
}

/*
 * The backend has received the request and has responded. The client has received neither the
 * acknowledgement nor the response.
 */
static struct lb_graft *with_an_unheard_answer(void)
{
	struct lb_graft *g = with_a_question();

	g->leg[LB_LEG_BACKEND].ack_max = g->leg[LB_LEG_CLIENT].seq_end;
	g->leg[LB_LEG_CLIENT].edge = g->leg[LB_LEG_CLIENT].ack_max + 60000;
	g->leg[LB_LEG_BACKEND].seq_end = g->leg[LB_LEG_CLIENT].ack_max + 100;
	return g;
}

/* Both peers repeat their data, and the backend acknowledges what it receives. */
static void repeat_both(struct lb_graft *g)
{
	static const unsigned int waits_ms[] = {200, 400, 800, 1600, 3200, 6400};

	for (unsigned int i = 0; i < LB_ARRAY_SIZE(waits_ms) && !fx.lines; i++) {
		advance(waits_ms[i]);
		for (unsigned int leg = 0; leg < 2; leg++)
			send_again(&g->leg[leg]);
		g->leg[LB_LEG_BACKEND].came.packets++;
	}
}

static void a_client_that_hears_only_the_daemon_ends_the_flow(void **state)
{
	struct lb_graft *g = with_an_unheard_answer();
	uint64_t begun_ns = fx.now_ns;

	fx.answers[LB_LEG_CLIENT] = fx.answers[LB_LEG_BACKEND] = true;
	repeat_both(g);
	assert_counted_out(LB_REASON_STALLED);
	assert_int_equal(fx.grafts->trust.stalls[LB_GRAFT_LOST], 1);
	assert_true(fx.now_ns - begun_ns < 13 * SECOND);
}

/* The client's gateway has died: packets of the client arrive, but it receives none. */
static void a_client_that_hears_nobody_has_time_until_another_gateway_is_chosen(void **state)
{
	struct lb_graft *g = with_an_unheard_answer();

	fx.answers[LB_LEG_BACKEND] = true;
	repeat_both(g);
	assert_int_equal(fx.lines, 0);
	fx.answers[LB_LEG_CLIENT] = true;
	advance(12000);
	assert_int_equal(fx.lines, 0);
	assert_int_equal(fx.grafts->trust.stalls[LB_GRAFT_LOST], 0);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
}

/* The client repeats its request, which arrives only by TC. Returns how often it was sent. */
static unsigned int repeat_until_at_tc(struct lb_graft *g)
{
	struct lb_graft_leg *client = &g->leg[LB_LEG_CLIENT], *backend = &g->leg[LB_LEG_BACKEND];
	unsigned int count = 0;

	client->seq_end = backend->ack_max + 100;
	do {
		advance(200u << count);
		send_again(client);
	} while (++count < 8 && !(backend->flags & LB_GRAFT_AT_TC));
	backend->ack_max = client->seq_end;
	backend->came.packets++;
	return count;
}

static void what_xdp_loses_ends_no_flow_and_its_detours_grow(void **state)
{
	struct lb_graft *g;

	fx.config.timeouts.user_timeout_ms = 1000;
	fx.at_xdp = fx.answers[LB_LEG_BACKEND] = true;
	g = with_a_question();
	for (unsigned int detour_ms = 8000; detour_ms <= 128000; detour_ms *= 4) {
		assert_in_range(repeat_until_at_tc(g), 1, 4);
		advance(detour_ms / 2);
		assert_true(g->leg[LB_LEG_BACKEND].flags & LB_GRAFT_AT_TC);
		advance(detour_ms / 2 + 1000);
		assert_false(g->leg[LB_LEG_BACKEND].flags & LB_GRAFT_AT_TC);
	}
	assert_int_equal(fx.lines, 0);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
}

static void what_tc_loses_too_ends_the_flow(void **state)
{
	fx.at_xdp = true;
	packets_that_are_lost_between_living_hosts_end_the_flow(state);
}

static void a_peer_that_is_silent_at_tc_too_meets_its_timeout(void **state)
{
	fx.config.timeouts.user_timeout_ms = 1000;
	fx.at_xdp = true;
	with_a_question()->leg[LB_LEG_CLIENT].data_ns = fx.now_ns + 1;
	advance(8000);
	assert_counted_out(LB_REASON_RESET_BY_BACKEND);
}

static void a_peer_that_answers_once_and_no_repetition_meets_its_timeout(void **state)
{
	struct lb_graft *g;

	fx.config.timeouts.user_timeout_ms = 3000;
	g = with_a_question();
	g->leg[LB_LEG_BACKEND].last_ns = fx.now_ns + 1;
	repeat(g, false);
	assert_counted_out(LB_REASON_RESET_BY_BACKEND);
}

static void a_key_that_is_gone_ends_the_flow(void **state)
{
	fx.config.timeouts.idle_ms = 0;
	start();
	living(0);
	advance(2000);
	assert_int_equal(fx.lines, 0);
	fx.find_err = -ENOENT;
	advance(1100);
	assert_counted_out(LB_REASON_STALLED);
	assert_int_equal(fx.grafts->trust.stalls[LB_GRAFT_KEY_GONE], 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(packets_that_are_lost_between_living_hosts_end_the_flow),
		TEST(a_path_that_loses_large_probes_gives_the_sender_time_to_find_its_mtu),
		TEST(a_network_that_loses_our_packets_too_gives_the_flow_more_time),
		TEST(a_full_queue_that_takes_only_small_packets_ends_no_flow),
		TEST(a_receiver_that_answers_and_takes_nothing_is_waited_for),
		TEST(a_silent_host_is_counted_and_bars_nobody),
		TEST(a_host_that_comes_back_has_time_to_hear_of_the_question),
		TEST(a_client_that_hears_only_the_daemon_ends_the_flow),
		TEST(a_client_that_hears_nobody_has_time_until_another_gateway_is_chosen),
		TEST(what_xdp_loses_ends_no_flow_and_its_detours_grow),
		TEST(what_tc_loses_too_ends_the_flow),
		TEST(a_peer_that_is_silent_at_tc_too_meets_its_timeout),
		TEST(a_peer_that_answers_once_and_no_repetition_meets_its_timeout),
		TEST(a_key_that_is_gone_ends_the_flow),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
