/* SPDX-License-Identifier: MIT */
/*
 * tc_graft in stage LB_GRAFT_PASS: a packet proves that the program sees a flow only when its
 * sequence numbers match our socket's. The socket is a real one over loopback.
 */
#include "tc_graft_socket.h"

#define SHOWN  (LB_GRAFT_SEEN | LB_GRAFT_PROVEN)
#define LITTLE 65536u /* how near to our socket's a number must be to prove something */

/* Returns the flags that the program sets for one packet. */
static uint32_t noted(const struct segment *s)
{
	struct lb_graft_leg *leg = &grafts[PAIR].leg[0];
	struct frame_bytes f = build(s);
	uint32_t flags;

	assert_untouched("before the graft", &f);
	assert_int_equal(grafts[PAIR].leg[1].flags, 0);
	flags = leg->flags;
	leg->flags = 0;
	return flags;
}

static void a_packet_that_our_socket_expects_is_proof(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connection_open(ipv6, LB_GRAFT_PASS);
		struct segment s = segment_on(&c, 0);

		assert_int_equal(noted(&s), SHOWN);
		s.payload = 1000;
		assert_int_equal(noted(&s), SHOWN);
		connection_close(&c);
	}
}

/* SYNPROXY shifts one of the two numbers. In another connection, both differ. */
static void a_number_that_is_not_our_sockets_is_none(void **state)
{
	const struct {
		uint32_t seq, ack;
	} shifts[] = {{0, 1},   {0, ~0u},      {0, 1u << 31},
		      {~0u, 0}, {1u << 31, 0}, {12345678, 87654321}};

	sandbox_required();
	for (size_t i = 0; i < 2 * sizeof(shifts) / sizeof(*shifts); i++) {
		struct connection c = connection_open(i & 1, LB_GRAFT_PASS);
		struct segment s = segment_on(&c, 0);

		s.seq += shifts[i / 2].seq;
		s.ack += shifts[i / 2].ack;
		assert_int_equal(noted(&s), LB_GRAFT_ALTERED);
		connection_close(&c);
	}
}

/*
 * With much data in flight, a number may match by chance. Then the packet only shows that the
 * program sees packets.
 */
static void much_under_way_proves_nothing(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connection_open(ipv6, LB_GRAFT_PASS);
		static const uint8_t bytes[LITTLE + 1];
		struct segment s = segment_on(&c, 0);
		int sndbuf = 1 << 20;

		assert_int_equal(setsockopt(c.ours, SOL_SOCKET, SO_SNDBUF, &sndbuf, sizeof(sndbuf)),
				 0);
		/* The peer's window is smaller and it reads nothing, so the rest stays in our
		 * socket. */
		for (int i = 0; i < 4; i++)
			assert_int_equal(send(c.ours, bytes, sizeof(bytes), MSG_DONTWAIT),
					 sizeof(bytes));
		s.ack = sandbox_queue_seq(c.ours, TCP_SEND_QUEUE);
		assert_int_equal(noted(&s), LB_GRAFT_SEEN);
		connection_close(&c);
	}
}

static void what_says_nothing_of_the_connection_is_not_judged(void **state)
{
	const uint8_t flags[] = {SYN, SYN | ACK, RST, RST | ACK, PSH};
	struct connection c;

	sandbox_required();
	c = connection_open(false, LB_GRAFT_PASS);
	for (size_t i = 0; i < sizeof(flags); i++) {
		struct segment s = segment_on(&c, 0);

		s.flags = flags[i];
		assert_int_equal(noted(&s), 0);
	}
	connection_close(&c);
}

static void the_program_notes_how_far_our_socket_may_get(void **state)
{
	const struct {
		uint32_t seq, payload, flags, end;
	} rows[] = {
		{0, 0, ACK, 0},           {-20u, 10, ACK, 0},        /* a repetition */
		{-5u, 10, ACK, 5},        {500, 100, ACK, 600},      /* behind a gap */
		{5, 100, ACK, 600},       {1u << 30, 100, ACK, 600}, /* outside the window */
		{600, 0, ACK | FIN, 601},
	};
	struct connection c;

	sandbox_required();
	c = connection_open(false, LB_GRAFT_PASS);
	for (size_t i = 0; i < sizeof(rows) / sizeof(*rows); i++) {
		struct segment s = segment_on(&c, rows[i].payload);

		s.seq += rows[i].seq;
		s.flags = (uint8_t)rows[i].flags;
		(void)noted(&s);
		assert_int_equal(LB_GRAFT_PASSED(&grafts[PAIR].leg[0]) - c.expected, rows[i].end);
	}
	connection_close(&c);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_packet_that_our_socket_expects_is_proof),
		cmocka_unit_test(a_number_that_is_not_our_sockets_is_none),
		cmocka_unit_test(the_program_notes_how_far_our_socket_may_get),
		cmocka_unit_test(much_under_way_proves_nothing),
		cmocka_unit_test(what_says_nothing_of_the_connection_is_not_judged),
	};

	return cmocka_run_group_tests(tests, graft_setup, graft_teardown);
}
