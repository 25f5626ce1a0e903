/* SPDX-License-Identifier: MIT */
/* How grafted flows are closed that are idle, or only look idle. The tests call the flow table. */
#include "tcp/table/close.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "unit/tcp/table/table.h"

/* Pair 0: the client has sent 700 bytes, then the backend 900; all is acknowledged. */
static struct lb_graft *settled(void)
{
	struct lb_graft *g;

	start();
	g = living(0);
	g->leg[LB_LEG_CLIENT].seq_end = g->leg[LB_LEG_BACKEND].ack_max;
	g->leg[LB_LEG_BACKEND].seq_end = g->leg[LB_LEG_CLIENT].ack_max;
	g->leg[LB_LEG_BACKEND].data_ns = g->leg[LB_LEG_CLIENT].data_ns + 1;
	return g;
}

static void an_idle_flow_is_closed_where_its_peers_stand(void **state)
{
	settled();
	advance(59000);
	assert_int_equal(fx.lines, 0);
	advance(2500);
	assert_counted_out(LB_REASON_IDLE);
	assert_gone(0);
	assert_int_equal(fx.resets_count, 0);
	assert_int_equal(fx.parted, 2);
	assert_int_equal(fx.returned[LB_LEG_CLIENT].seq, 1111);
	assert_int_equal(fx.returned[LB_LEG_CLIENT].ack, 2222);
	assert_int_equal(fx.returned[LB_LEG_BACKEND].seq, 2222);
	assert_int_equal(fx.returned[LB_LEG_BACKEND].ack, 1111);
}

static void a_closed_window_is_not_idleness(void **state)
{
	struct lb_graft *g = settled();

	assert_false(lb_graft_is_busy(g));
	/*
	 * The rest of the window is smaller than a packet, so the backend may be holding its next
	 * packet back.
	 */
	g->leg[LB_LEG_CLIENT].mtu = g->leg[LB_LEG_BACKEND].mtu = 1500;
	g->leg[LB_LEG_CLIENT].edge = g->leg[LB_LEG_CLIENT].ack_max + 1400;
	assert_true(lb_graft_is_busy(g));
	assert_int_equal(lb_flow_table_close(fx.flows, 0, LB_REASON_DRAINED), -EBUSY);
	assert_int_equal(fx.returned_count, 0);
	assert_true(fx.hooked[0] && fx.hooked[1]);
	/* A backend that has closed its side has no more data to hold back. */
	g->leg[LB_LEG_BACKEND].flags |= LB_GRAFT_FIN;
	g->leg[LB_LEG_CLIENT].ack_max++;
	assert_false(lb_graft_is_busy(g));
}

static void a_client_that_waits_for_an_answer_is_not_idle(void **state)
{
	struct lb_graft *g = settled();

	g->leg[LB_LEG_CLIENT].data_ns = g->leg[LB_LEG_BACKEND].data_ns + 1;
	assert_true(lb_graft_is_busy(g));
}

/* One peer has already received the FIN of the other one, and gets the same FIN again. */
static void of_a_half_closed_flow_both_peers_are_told(void **state)
{
	struct lb_graft *g = settled();

	g->leg[LB_LEG_CLIENT].flags |= LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED;
	g->leg[LB_LEG_BACKEND].ack_max++;
	assert_int_equal(lb_flow_table_close(fx.flows, 0, LB_REASON_DRAINED), 0);
	assert_true(fx.returned_count == 2 && fx.parted == 2);
	assert_int_equal(fx.returned[LB_LEG_BACKEND].seq, 2222);
	assert_int_equal(fx.returned[LB_LEG_CLIENT].seq, 1111);
	assert_int_equal(fx.returned[LB_LEG_CLIENT].ack, 2223);
	assert_counted_out(LB_REASON_DRAINED);
}

static void a_flow_that_moves_at_that_moment_lives_on(void **state)
{
	settled();
	fx.moves = true;
	assert_int_equal(lb_flow_table_close(fx.flows, 0, LB_REASON_DRAINED), -EAGAIN);
	assert_true(fx.hooked[0] && fx.hooked[1]);
	assert_true(fx.vanished == 2 && !fx.parted && !fx.resets_count);
	assert_int_equal(fx.lines, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(an_idle_flow_is_closed_where_its_peers_stand),
		TEST(a_closed_window_is_not_idleness),
		TEST(a_client_that_waits_for_an_answer_is_not_idle),
		TEST(of_a_half_closed_flow_both_peers_are_told),
		TEST(a_flow_that_moves_at_that_moment_lives_on),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
