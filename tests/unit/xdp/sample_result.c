/* SPDX-License-Identifier: MIT */
/* What a flow's entry tells about a sample. The numbers of sequences and of the clock wrap. */
#include "xdp/sample_result.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define TAKEN_MS 0x1fffffff0ull
#define GOAL     5u

/* The sample has come from the client. */
static struct lb_xdp_sample s;
static struct lb_graft g;
static struct lb_graft_leg *const client = &g.leg[0], *const backend = &g.leg[1];
static struct lb_udp_flow f;

static int set_up(void **state)
{
	s = (struct lb_xdp_sample){LB_XDP_SLOT_FLOW + 2 * 7, 99, (uint32_t)TAKEN_MS, GOAL};
	g = (struct lb_graft){.accept_ns = 99};
	backend->ack_max = GOAL - 100;
	backend->seq_shift = 1000;
	backend->seq_end = GOAL - backend->seq_shift;
	f = (struct lb_udp_flow){.begin_ns = 99, .side[1].datagrams = GOAL};
	return 0;
}

#define assert_result(kind, flow, ms, result) \
	assert_int_equal(lb_xdp_result_of_##kind(&s, &(flow), TAKEN_MS + (ms)), LB_XDP_##result)

static void data_has_arrived_if_it_is_acknowledged_without_help_from_tc(void **state)
{
	assert_result(data, g, -4, AWAITED);
	s.missed = 1;
	assert_result(data, g, 300, AWAITED);
	backend->ack_max = GOAL;
	assert_result(data, g, 300, LOST);
	s.missed = 0;
	assert_result(data, g, 300, ARRIVED);
	backend->flags = LB_GRAFT_AT_TC;
	assert_result(data, g, 300, UNKNOWN);
}

static void data_is_overdue_only_if_its_sender_repeats(void **state)
{
	assert_result(data, g, 1999, AWAITED);
	assert_result(data, g, 2000, UNKNOWN);
	client->came.payload += 100;
	assert_result(data, g, 399, AWAITED);
	assert_result(data, g, 400, OVERDUE);
	assert_result(data, g, 2000, UNANSWERED);
	backend->flags = LB_GRAFT_RST;
	assert_result(data, g, 400, UNKNOWN);
}

static void the_next_flow_in_an_entry_proves_nothing(void **state)
{
	g.accept_ns++;
	f.begin_ns++;
	backend->ack_max = GOAL;
	backend->seq_end++;
	f.side[1].datagrams++;
	f.side[1].last_ns = TAKEN_MS * 1000000;
	assert_result(data, g, 10, UNKNOWN);
	assert_result(acks, g, 10, UNKNOWN);
	assert_result(datagram, f, 400, UNANSWERED);
	s.missed = 1;
	assert_result(data, g, 10, LOST);
}

static void acknowledgements_have_arrived_if_the_sender_passes_their_window(void **state)
{
	assert_result(acks, g, 10, AWAITED);
	backend->seq_end++;
	assert_result(acks, g, 10, ARRIVED);
	s.missed = 1;
	assert_result(acks, g, 10, LOST);
	s.bypassed = 1;
	assert_result(acks, g, 10, UNKNOWN);
}

static void acknowledgements_have_arrived_if_the_sender_goes_on_and_repeats_nothing(void **state)
{
	assert_result(acks, g, 1000, UNANSWERED);
	s.news = 1;
	backend->data_ns = (TAKEN_MS + 999) * 1000000;
	assert_result(acks, g, 3999, AWAITED);
	assert_result(acks, g, 4000, UNKNOWN);
	backend->data_ns += 1000000;
	assert_result(acks, g, 1000, ARRIVED);
	backend->came.payload++;
	assert_result(acks, g, 1000, UNANSWERED);
	backend->flags = LB_GRAFT_FIN;
	assert_result(acks, g, 1000, UNKNOWN);
}

static void a_datagram_has_arrived_if_its_receiver_sends_promptly(void **state)
{
	f.side[1].last_ns = (TAKEN_MS + 150) * 1000000;
	assert_result(datagram, f, 200, AWAITED);
	f.side[1].datagrams++;
	assert_result(datagram, f, 200, ARRIVED);
	f.side[1].last_ns += 1000000;
	assert_result(datagram, f, 400, UNANSWERED);
}

static void a_refusal_outweighs_any_answer(void **state)
{
	s.refused = 1;
	backend->ack_max = GOAL;
	backend->seq_end++;
	f.side[1].datagrams++;
	f.side[1].last_ns = TAKEN_MS * 1000000;
	assert_result(data, g, 0, REFUSED);
	assert_result(acks, g, 0, REFUSED);
	assert_result(datagram, f, 0, REFUSED);
}

#define TEST(name) cmocka_unit_test_setup(name, set_up)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(data_has_arrived_if_it_is_acknowledged_without_help_from_tc),
		TEST(data_is_overdue_only_if_its_sender_repeats),
		TEST(the_next_flow_in_an_entry_proves_nothing),
		TEST(acknowledgements_have_arrived_if_the_sender_passes_their_window),
		TEST(acknowledgements_have_arrived_if_the_sender_goes_on_and_repeats_nothing),
		TEST(a_datagram_has_arrived_if_its_receiver_sends_promptly),
		TEST(a_refusal_outweighs_any_answer),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
