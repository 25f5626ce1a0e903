/* SPDX-License-Identifier: MIT */
/*
 * Grafted flows that repeat their data, seen through the flow table: does the graft lose packets,
 * or the network?
 */
#include "tcp/table/check/loss.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "unit/tcp/table/table.h"

#define SEGMENT 1000u
#define ROOM    60000u

static uint64_t stalls(enum lb_graft_stall_cause cause)
{
	return fx.grafts->trust.stalls[cause];
}

static struct lb_graft *with_stream(void)
{
	struct lb_graft *g;

	fx.config.timeouts.idle_ms = 0;
	start();
	g = living(0);
	fx.answers[LB_LEG_CLIENT] = fx.answers[LB_LEG_BACKEND] = true;
	g->leg[LB_LEG_CLIENT].seq_end = g->leg[LB_LEG_BACKEND].ack_max;
	g->leg[LB_LEG_BACKEND].seq_end = g->leg[LB_LEG_CLIENT].ack_max;
	g->leg[LB_LEG_BACKEND].edge = g->leg[LB_LEG_BACKEND].ack_max + ROOM;
	g->leg[LB_LEG_CLIENT].edge = g->leg[LB_LEG_CLIENT].ack_max + ROOM;
	return g;
}

static void pass_segment(struct lb_graft *g, uint32_t progress)
{
	struct lb_graft_leg *from = &g->leg[LB_LEG_CLIENT], *to = &g->leg[LB_LEG_BACKEND];

	from->came.packets++;
	from->came.payload += SEGMENT;
	from->seq_end += progress;
	from->data_ns = from->last_ns = to->last_ns = fx.now_ns;
	to->ack_max = from->seq_end;
	to->edge += progress;
}

/*
 * The client sends a segment every millisecond, and repeats every <lossy>th one. Each is
 * acknowledged.
 */
static void stream(struct lb_graft *g, uint64_t ms, unsigned int lossy)
{
	for (uint64_t i = 1; i <= ms && g->stage; i++) {
		pass_segment(g, SEGMENT);
		if (i % lossy == 0)
			pass_segment(g, 0);
		advance(1);
	}
}

static void a_flow_that_loses_packets_where_ours_arrive_is_told_of_and_lives(void **state)
{
	struct lb_graft *g = with_stream();

	stream(g, 9000, 10);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 1);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 1);
	assert_int_equal(fx.lines, 0);
	/* The stall is reported once. After that, the flow table sends no more probes. */
	fx.echoes[0] = 0;
	stream(g, 60000, 10);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 1);
	assert_int_equal(fx.echoes[0], 0);
}

/* Streams with losses until the flow takes TC. */
static struct lb_graft *with_losses_at_xdp(void)
{
	struct lb_graft *g = with_stream();

	fx.at_xdp = true;
	for (int i = 0; i < 900 && !(g->leg[LB_LEG_BACKEND].flags & LB_GRAFT_AT_TC); i++)
		stream(g, 10, 10);
	assert_true(g->leg[LB_LEG_BACKEND].flags & LB_GRAFT_AT_TC);
	return g;
}

static void losses_that_end_at_tc_bar_no_grafts(void **state)
{
	stream(with_losses_at_xdp(), 30000, 100000);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 0);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
}

static void losses_that_go_on_at_tc_are_told_of(void **state)
{
	stream(with_losses_at_xdp(), 15000, 10);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 1);
}

static void a_queue_that_delays_our_packets_explains_the_losses(void **state)
{
	struct lb_graft *g = with_stream();

	fx.queued = true;
	for (int i = 0; i < 1000; i++) {
		stream(g, 30, 10);
		for (unsigned int leg = 0; leg < 2; leg++)
			g->leg[leg].flags |= LB_GRAFT_ECHO;
	}
	assert_true(fx.echoes[LB_LEG_BACKEND]);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 0);
}

static void a_network_that_loses_ours_too_is_no_case(void **state)
{
	struct lb_graft *g = with_stream();

	fx.echo_loss[LB_LEG_BACKEND] = 12;
	stream(g, 600000, 12);
	assert_true(fx.echoes[LB_LEG_BACKEND]);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 0);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 0);
}

/* A segment that is lost before it reaches this host leaves a gap, which is filled later. */
static void what_is_lost_before_it_reaches_us_makes_nobody_suspicious(void **state)
{
	struct lb_graft *g = with_stream();

	for (unsigned int i = 0; i < 5000; i++) {
		pass_segment(g, 2 * SEGMENT);
		pass_segment(g, 0);
		advance(1);
	}
	assert_int_equal(fx.echoes[0] + fx.echoes[1], 0);
}

static void a_burst_of_losses_proves_nothing(void **state)
{
	struct lb_graft *g = with_stream();

	for (unsigned int i = 0; i < 20; i++) {
		stream(g, 100, 2);
		stream(g, 2400, 100000);
	}
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 0);
}

static void a_peer_that_never_tells_of_what_it_got_twice_proves_nothing(void **state)
{
	struct lb_graft *g = with_stream();

	fx.answers[LB_LEG_BACKEND] = false;
	stream(g, 60000, 5);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 0);
}

static void what_a_slow_reader_did_not_take_proves_nothing(void **state)
{
	struct lb_graft *g = with_stream();

	g->leg[LB_LEG_BACKEND].edge = g->leg[LB_LEG_BACKEND].ack_max + SEGMENT;
	stream(g, 60000, 5);
	assert_int_equal(stalls(LB_GRAFT_LOSSY), 0);
}

/*
 * An upload: the server has received everything, but its acknowledgements do not reach the client.
 */
static void repeat(struct lb_graft *g, uint32_t bytes)
{
	static const unsigned int waits_ms[] = {200, 400, 800, 1600, 3200, 6400};

	for (unsigned int i = 0; i < LB_ARRAY_SIZE(waits_ms) && g->stage; i++) {
		advance(waits_ms[i]);
		g->leg[LB_LEG_CLIENT].came.packets++;
		g->leg[LB_LEG_CLIENT].came.payload += bytes;
		g->leg[LB_LEG_CLIENT].data_ns = g->leg[LB_LEG_CLIENT].last_ns = fx.now_ns;
	}
}

static void an_upload_that_loses_its_acknowledgements_is_ended(void **state)
{
	struct lb_graft *g = with_stream();

	stream(g, 10, 100);
	repeat(g, SEGMENT);
	assert_counted_out(LB_REASON_STALLED);
	assert_int_equal(stalls(LB_GRAFT_LOST), 1);
	assert_int_equal(lb_graft_trust_barred(&fx.grafts->trust, fx.now_ns), 1);
}

static void an_upload_whose_client_cannot_be_reached_is_waited_for(void **state)
{
	struct lb_graft *g = with_stream();

	stream(g, 10, 100);
	fx.answers[LB_LEG_CLIENT] = false;
	repeat(g, SEGMENT);
	advance(10000);
	assert_int_equal(fx.lines, 0);
	assert_int_equal(stalls(LB_GRAFT_LOST), 0);
}

/* The comparison looks between the acknowledgement and the client's next data. */
static void a_segment_that_arrives_at_the_third_try_ends_no_flow(void **state)
{
	struct lb_graft *g = with_stream();
	struct lb_graft_leg *client = &g->leg[LB_LEG_CLIENT], *backend = &g->leg[LB_LEG_BACKEND];

	for (int i = 0; i < 9000 && !fx.echoes[LB_LEG_BACKEND]; i++) {
		pass_segment(g, SEGMENT);
		pass_segment(g, 0);
		backend->ack_max -= SEGMENT;
		advance(1);
	}
	assert_true(fx.echoes[LB_LEG_BACKEND]);
	for (unsigned int ms = 200; ms <= 400; ms *= 2) {
		advance(ms);
		client->came.packets++;
		client->came.payload += SEGMENT;
	}
	backend->ack_max = client->seq_end;
	advance(2 * LB_GRAFT_COMPARE_STEP_MS);
	assert_int_equal(stalls(LB_GRAFT_LOST), 0);
	assert_int_equal(fx.lines, 0);
}

static void keepalives_of_a_byte_are_no_repetitions(void **state)
{
	struct lb_graft *g = with_stream();

	stream(g, 10, 100);
	repeat(g, 1);
	assert_int_equal(fx.lines, 0);
	assert_int_equal(fx.echoes[0] + fx.echoes[1], 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_flow_that_loses_packets_where_ours_arrive_is_told_of_and_lives),
		TEST(losses_that_end_at_tc_bar_no_grafts),
		TEST(losses_that_go_on_at_tc_are_told_of),
		TEST(a_queue_that_delays_our_packets_explains_the_losses),
		TEST(a_network_that_loses_ours_too_is_no_case),
		TEST(what_is_lost_before_it_reaches_us_makes_nobody_suspicious),
		TEST(a_burst_of_losses_proves_nothing),
		TEST(a_peer_that_never_tells_of_what_it_got_twice_proves_nothing),
		TEST(what_a_slow_reader_did_not_take_proves_nothing),
		TEST(an_upload_that_loses_its_acknowledgements_is_ended),
		TEST(an_upload_whose_client_cannot_be_reached_is_waited_for),
		TEST(a_segment_that_arrives_at_the_third_try_ends_no_flow),
		TEST(keepalives_of_a_byte_are_no_repetitions),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
