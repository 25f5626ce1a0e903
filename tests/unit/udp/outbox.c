/* SPDX-License-Identifier: MIT */
/*
 * Datagrams that other workers send, over loopback. In all tests but the last, the test runs the
 * assistants' loops itself, so that it decides which assistant is late.
 */
#include <errno.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "loop/thread.h"
#include "udp/io.h"

#define ASSISTANTS LB_UDP_OUTBOXES_MAX
#define FLOWS      4096u

static struct lb_loop *loop, *assistants[ASSISTANTS];
static struct lb_udp_outboxes *outboxes;
static struct lb_udp_io *io;
static struct lb_udp_socket out;
static struct lb_addr sink_addr;
static int sink;
static struct lb_udp_mark marks[FLOWS];
static uint32_t queued[FLOWS], arrived[FLOWS], failures;
static uint64_t seen_before; /* atomic */

struct payload {
	uint32_t flow, number;
};

static void on_before(void *arg, const struct lb_udp_parcel *all, uint32_t count)
{
	__atomic_fetch_add(&seen_before, count, __ATOMIC_RELAXED);
}

/* Sends the datagram again, this time to the sink. */
static void on_unsent(void *arg, uint64_t tag, const struct lb_udp_message *m, int error)
{
	struct lb_udp_parcel p = {.socket = out, .message = *m, .tag = tag};

	assert_int_equal(error, EINVAL);
	failures++;
	p.message.peer = sink_addr;
	lb_udp_io_send(io, &p, &marks[tag]);
}

static int begin(void **state)
{
	static const struct lb_udp_sender sender = {on_before, on_unsent, NULL};
	const uint32_t *count = *state;
	socklen_t len = sizeof(sink_addr);
	int err = lb_loop_new(&loop);

	memset(marks, 0, sizeof(marks));
	memset(queued, 0, sizeof(queued));
	memset(arrived, 0, sizeof(arrived));
	seen_before = failures = 0;
	for (uint32_t i = 0; i < ASSISTANTS && !err; i++)
		err = lb_loop_new(&assistants[i]);
	sink_addr.in4 = (struct sockaddr_in){.sin_family = AF_INET,
					     .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	sink = socket(AF_INET, SOCK_DGRAM, 0);
	out = (struct lb_udp_socket){socket(AF_INET, SOCK_DGRAM, 0), AF_INET};
	(void)setsockopt(sink, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){.tv_sec = 30},
			 sizeof(struct timeval));
	return err || bind(sink, &sink_addr.sa, sizeof(sink_addr.in4)) ||
	       getsockname(sink, &sink_addr.sa, &len) ||
	       lb_udp_outboxes_new(&outboxes, &sender, assistants, count ? *count : ASSISTANTS) ||
	       lb_udp_io_new(&io, loop, &sender, outboxes);
}

static int end(void **state)
{
	lb_udp_io_flush(io);
	lb_udp_io_free(&io);
	lb_udp_outboxes_free(&outboxes);
	for (uint32_t i = 0; i < ASSISTANTS; i++)
		lb_loop_free(assistants[i]);
	lb_loop_free(loop);
	close(sink);
	close(out.fd);
	return 0;
}

static void iterate(struct lb_loop *l)
{
	lb_loop_stop(l);
	assert_int_equal(lb_loop_run(l), 0);
}

static void run_assistants(void)
{
	for (uint32_t i = ASSISTANTS; i--;)
		iterate(assistants[i]);
}

/* Passes on <each> datagrams for each of <count> flows. Linux refuses to send to port 0. */
static void pass_on(uint32_t first, uint32_t count, uint32_t each, bool to_port_0)
{
	static struct payload payloads[LB_UDP_SEND_MAX];

	for (uint32_t i = 0; i < count * each; i++) {
		uint32_t flow = first + i % count;
		struct lb_udp_parcel p = {.socket = out, .tag = flow};

		payloads[i] = (struct payload){flow, queued[flow]++};
		p.message = (struct lb_udp_message){.peer = sink_addr,
						    .data = (const uint8_t *)&payloads[i],
						    .bytes = sizeof(*payloads),
						    .size = sizeof(*payloads)};
		if (to_port_0)
			lb_addr_set_port(&p.message.peer, 0);
		lb_udp_io_send(io, &p, &marks[flow]);
	}
	lb_udp_io_pass_on(io);
	memset(payloads, 0xff, sizeof(payloads));
}

/* Reads <count> datagrams. Each must be the next one of its flow. */
static void expect(uint32_t count)
{
	for (struct payload p; count; count--) {
		assert_int_equal(recv(sink, &p, sizeof(p), 0), sizeof(p));
		assert_in_range(p.flow, 0, FLOWS - 1);
		assert_int_equal(p.number, arrived[p.flow]++);
	}
}

static void expect_nothing(void)
{
	assert_int_equal(recv(sink, NULL, 0, MSG_DONTWAIT), -1);
}

static uint64_t assisted(void)
{
	uint64_t counts[ASSISTANTS], sum = 0;

	for (uint32_t i = lb_udp_outboxes_report(outboxes, counts); i--;)
		sum += counts[i];
	return sum;
}

static void assert_no_assistant_has_over_a_fifth_of(uint64_t datagrams)
{
	uint64_t counts[ASSISTANTS];

	assert_int_equal(assisted(), datagrams);
	for (uint32_t i = lb_udp_outboxes_report(outboxes, counts); i--;)
		assert_in_range(counts[i], 1, datagrams / 5);
}

static void pass_on_all_flows(void)
{
	for (uint32_t flow = 0; flow < FLOWS; flow += LB_UDP_BATCH) {
		pass_on(flow, LB_UDP_BATCH, 1, false);
		run_assistants();
		expect(LB_UDP_BATCH);
	}
	assert_int_equal(seen_before, FLOWS);
}

static void new_flows_spread_over_all_assistants(void **state)
{
	pass_on_all_flows();
	assert_no_assistant_has_over_a_fifth_of(FLOWS);
}

static void a_single_assistant_gets_half_of_the_flows(void **state)
{
	pass_on_all_flows();
	assert_in_range(assisted(), FLOWS * 2 / 5, FLOWS * 3 / 5);
}

static void a_few_datagrams_leave_at_once(void **state)
{
	pass_on(0, LB_UDP_OUTBOX_WORTH - 1, 1, false);
	assert_false(lb_udp_outboxes_are_busy(outboxes));
	expect(LB_UDP_OUTBOX_WORTH - 1);
	assert_int_equal(seen_before, LB_UDP_OUTBOX_WORTH - 1);
}

static void a_datagram_follows_the_earlier_ones_of_its_flow(void **state)
{
	pass_on(0, 8, 2, false);
	pass_on(4, 8, 2, false);
	marks[0].since_ms -= LB_UDP_OUTBOX_STAY_MS;
	pass_on(0, 1, 1, false);
	assert_true(lb_udp_outboxes_hold(outboxes, marks[0]));
	expect_nothing();
	run_assistants();
	expect(33);
	assert_int_equal(assisted(), 33);
}

static void a_flow_keeps_its_assistant_for_a_while(void **state)
{
	struct lb_udp_parcel parcels[LB_UDP_OUTBOX_WORTH] = {0}, failed;
	struct lb_udp_mark *of_one_flow[LB_UDP_OUTBOX_WORTH];
	const uint64_t first_ms = UINT16_MAX, last_ms = first_ms + LB_UDP_OUTBOX_STAY_MS - 1;
	uint16_t outbox;

	for (uint32_t i = 0; i < LB_UDP_OUTBOX_WORTH; i++) {
		parcels[i].socket = out;
		parcels[i].message =
			(struct lb_udp_message){.peer = sink_addr, .data = (uint8_t *)""};
		of_one_flow[i] = marks;
	}
	assert_int_equal(lb_udp_outboxes_take(outboxes, parcels, of_one_flow, LB_UDP_OUTBOX_WORTH,
					      true, first_ms),
			 0);
	outbox = marks->outbox;
	run_assistants();
	assert_null(lb_udp_outboxes_collect(outboxes, &failed));
	assert_int_equal(lb_udp_outboxes_take(outboxes, parcels, of_one_flow, 1, true, last_ms), 0);
	assert_int_equal(marks->outbox, outbox);
	run_assistants();
	assert_null(lb_udp_outboxes_collect(outboxes, &failed));
	assert_int_equal(lb_udp_outboxes_take(outboxes, parcels, of_one_flow, 1, true, last_ms + 1),
			 1);
}

static void a_full_outbox_loses_neither_datagram_nor_order(void **state)
{
	for (uint32_t i = 0; i < 3; i++)
		pass_on(0, 2, 25, false);
	expect(150);
	assert_int_equal(assisted(), 0);
}

static void assistants_that_do_not_run_hold_nothing_back(void **state)
{
	for (uint32_t i = 0; i < ASSISTANTS; i++)
		pass_on(8 * i, 8, 1, false);
	expect_nothing();
	while (lb_udp_outboxes_are_busy(outboxes))
		iterate(loop);
	expect(8 * ASSISTANTS);
	/* They get no further flows. */
	pass_on(100, 8, 1, false);
	assert_false(lb_udp_outboxes_are_busy(outboxes));
	expect(8);
	run_assistants();
	expect_nothing();
}

static void a_flush_sends_all_and_reports_each_error_with_its_payload(void **state)
{
	pass_on(0, 16, 1, true);
	run_assistants();
	assert_true(lb_udp_outboxes_hold(outboxes, marks[0]));
	assert_int_equal(failures, 0);
	pass_on(16, 16, 1, true);
	lb_udp_io_flush(io);
	assert_false(lb_udp_outboxes_are_busy(outboxes));
	assert_int_equal(failures, 32);
	expect(32);
}

/* Each round adds to an outbox that holds a parcel of the flow, so the flow never leaves it. */
static void positions_wrap_around(void **state)
{
	pass_on(0, 1, 50, false);
	for (uint32_t sent = 0; sent <= UINT16_MAX; sent += 50) {
		run_assistants();
		expect(50);
		pass_on(0, 1, 50, false);
	}
	run_assistants();
	expect(50);
	assert_int_equal(assisted(), queued[0]);
}

static void flows_stay_in_order_while_assistants_run_and_the_worker_takes_over(void **state)
{
	struct lb_thread threads[ASSISTANTS] = {0};
	unsigned int seed = 1;
	uint32_t waiting = 0;
	cpu_set_t one;

	/* Each processor has its own backlog for loopback, and those may overtake each other. */
	CPU_ZERO(&one);
	CPU_SET(sched_getcpu(), &one);
	assert_int_equal(sched_setaffinity(0, sizeof(one), &one), 0);
	for (uint32_t i = 0; i < ASSISTANTS; i++)
		assert_int_equal(lb_thread_start(&threads[i], assistants[i], "assistant"), 0);
	for (uint32_t i = 0; i < 2000; i++) {
		uint32_t count = 1 + (uint32_t)rand_r(&seed) % 20, each = 1 + i % 3;

		pass_on((uint32_t)rand_r(&seed) % 64, count, each, false);
		waiting += count * each;
		marks[i % 84].since_ms -= LB_UDP_OUTBOX_STAY_MS;
		if (i % 5 == 0)
			lb_udp_outboxes_tick(outboxes);
		/* The sink's buffer holds about 250 datagrams. */
		if (waiting > 100) {
			expect(waiting);
			waiting = 0;
		}
	}
	expect(waiting);
	for (uint32_t i = 0; i < ASSISTANTS; i++)
		lb_thread_stop(&threads[i]);
	assert_true(assisted() > 0);
	expect_nothing();
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, begin, end)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(new_flows_spread_over_all_assistants),
		cmocka_unit_test_prestate_setup_teardown(a_single_assistant_gets_half_of_the_flows,
							 begin, end, &(uint32_t){1}),
		TEST(a_few_datagrams_leave_at_once),
		TEST(a_datagram_follows_the_earlier_ones_of_its_flow),
		TEST(a_flow_keeps_its_assistant_for_a_while),
		TEST(a_full_outbox_loses_neither_datagram_nor_order),
		TEST(assistants_that_do_not_run_hold_nothing_back),
		TEST(a_flush_sends_all_and_reports_each_error_with_its_payload),
		TEST(positions_wrap_around),
		TEST(flows_stay_in_order_while_assistants_run_and_the_worker_takes_over),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
