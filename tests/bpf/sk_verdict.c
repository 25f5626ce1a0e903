/* SPDX-License-Identifier: MIT */
/*
 * sk_verdict: its backpressure between real sockets, through the tables that real flows use. The
 * test plays the daemon: it reads passed bytes, writes them to the sink and publishes user_done.
 */
#include <bpf/bpf.h>

#include "flow.h"

#include "rule/limits/bucket.h"

/* --- the daemon's side ------------------------------------------------------------------------ */

static uint32_t mode(const struct lb_gate *gate)
{
	return __atomic_load_n(&gate->mode, __ATOMIC_ACQUIRE);
}

/* Whether all redirected bytes have reached the sink's send queue. */
static bool sink_is_drained(const struct flow *f)
{
	struct tcp_info ti = sandbox_tcp_info(f->leg1);
	uint64_t written = ti.tcpi_bytes_sent - ti.tcpi_bytes_retrans + ti.tcpi_notsent_bytes;

	return written == seen(&f->up->redirected) + f->up->user_done;
}

/* --- the ends of the flow --------------------------------------------------------------------- */

/* Sends from the client until all buffers on the way to the server are full. */
static void send_until_stalled(struct flow *f)
{
	static unsigned char buf[65536];
	struct pollfd p = {.fd = f->client, .events = POLLOUT};

	do {
		ssize_t n;

		fill(buf, sizeof(buf), f->sent);
		n = send(f->client, buf, sizeof(buf), MSG_DONTWAIT | MSG_NOSIGNAL);
		if (n > 0)
			f->sent += (uint64_t)n;
		else
			assert_int_equal(errno, EAGAIN);
		if (f->sent > 64u * FLOW_BUFFER)
			fail_msg("the client never stalled");
	} while (poll(&p, 1, 300) == 1);
}

static void receive_some(struct flow *f)
{
	static unsigned char buf[65536];
	ssize_t n = recv(f->server, buf, sizeof(buf), MSG_DONTWAIT);

	if (n < 0) {
		assert_int_equal(errno, EAGAIN);
		return;
	}
	assert_true(n > 0);
	check(buf, (size_t)n, f->received);
	f->received += (uint64_t)n;
}

/* Does one event-loop iteration of the daemon's work while the gate is LB_GATE_USER. */
static void forward_some(struct flow *f)
{
	ssize_t n;

	if (f->held_done == f->held_bytes) {
		n = recv(f->leg0, f->held, sizeof(f->held), MSG_DONTWAIT);
		if (n <= 0)
			return;
		f->held_bytes = (size_t)n;
		f->held_done = 0;
	}
	if (!sink_is_drained(f))
		return;
	n = send(f->leg1, f->held + f->held_done, f->held_bytes - f->held_done,
		 MSG_DONTWAIT | MSG_NOSIGNAL);
	if (n <= 0)
		return;
	f->held_done += (size_t)n;
	__atomic_store_n(&f->up->user_done, f->up->user_done + (uint64_t)n, __ATOMIC_RELEASE);
}

static void deliver_everything(struct flow *f)
{
	uint64_t deadline = lb_clock_ms() + PATIENCE_MS;

	while (f->received < f->sent) {
		forward_some(f);
		receive_some(f);
		if (lb_clock_ms() > deadline)
			fail_msg("%llu of %llu bytes arrived", (unsigned long long)f->received,
				 (unsigned long long)f->sent);
	}
	assert_nothing_to_read(f->server);
}

/* --- in the kernel ---------------------------------------------------------------------------- */

static void a_stream_crosses_both_ways_in_the_kernel(void **state)
{
	const size_t bytes = 1000, rounds = 200;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	for (size_t i = 0; i < rounds; i++) {
		carry(f.client, f.server, bytes, i * bytes);
		carry(f.server, f.client, bytes, i * bytes + 7);
	}
	assert_int_equal(seen(&f.up->redirected), bytes * rounds);
	assert_int_equal(seen(&f.down->redirected), bytes * rounds);
	assert_int_equal(seen(&f.up->passed) + seen(&f.down->passed), 0);
	assert_int_equal(mode(f.up), LB_GATE_KERNEL);
	assert_int_equal(mode(f.down), LB_GATE_KERNEL);
	assert_nothing_to_read(f.leg0);
	assert_nothing_to_read(f.leg1);
	assert_int_equal(drain_ring(0).count, 0);
	flow_close(&f);
}

static void the_gate_knows_when_the_last_byte_came(void **state)
{
	uint64_t now;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	assert_int_equal(seen(&f.up->last_ns), 0);
	now = lb_clock_ns();
	carry(f.client, f.server, 1, 0);
	assert_in_range(seen(&f.up->last_ns), now, lb_clock_ns());
	assert_int_equal(seen(&f.down->last_ns), 0);
	flow_close(&f);
}

static void the_gate_knows_when_the_first_byte_came(void **state)
{
	uint64_t now, first;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	now = lb_clock_ns();
	carry(f.server, f.client, 1, 0);
	first = seen(&f.down->first_ns);
	assert_in_range(first, now, lb_clock_ns());
	carry(f.server, f.client, 1000, 1);
	assert_int_equal(seen(&f.down->first_ns), first);
	assert_int_equal(seen(&f.up->first_ns), 0);
	/* A first byte that goes to the daemon sets first_ns too. */
	flow_close(&f);
	f = flow_open();
	insert(&f, LEG1, f.leg1);
	now = lb_clock_ns();
	carry(f.server, f.leg1, 1, 0);
	assert_int_equal(seen(&f.down->passed), 1);
	assert_in_range(seen(&f.down->first_ns), now, lb_clock_ns());
	flow_close(&f);
}

static void a_bare_fin_is_seen_by_the_daemon_and_harms_no_sink(void **state)
{
	int error = -1;
	socklen_t len = sizeof(error);
	struct flow f;
	char byte;

	sandbox_required();
	f = flow_open_inserted();
	carry(f.client, f.server, 100, 0);
	assert_int_equal(shutdown(f.client, SHUT_WR), 0);
	assert_true(sandbox_readable(f.leg0, PATIENCE_MS));
	assert_int_equal(recv(f.leg0, &byte, 1, MSG_DONTWAIT), 0);
	/* A redirected FIN would arrive through a kernel thread, so the test waits for a while. */
	assert_false(sandbox_readable(f.server, 50));
	assert_int_equal(getsockopt(f.leg1, SOL_SOCKET, SO_ERROR, &error, &len), 0);
	assert_int_equal(error, 0);
	assert_int_equal(seen(&f.up->redirected), 100);
	assert_int_equal(seen(&f.up->passed), 0);
	/* The connection is half-closed. The other direction goes on, and the daemon can still
	 * write to the sink. */
	carry(f.server, f.client, 1000, 0);
	assert_int_equal(seen(&f.down->redirected), 1000);
	carry(f.leg1, f.server, 10, 100);
	flow_close(&f);
}

/*
 * The program drops bytes for a sink that was reset. If it passed them, they could wait behind
 * bytes that were redirected to their source.
 */
static void what_comes_for_a_dead_sink_goes_nowhere(void **state)
{
	const struct linger reset = {.l_onoff = 1};
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	carry(f.client, f.server, 100, 0);
	assert_int_equal(setsockopt(f.server, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset)), 0);
	close(f.server);
	f.server = -1;
	assert_true(sandbox_readable(f.leg1, PATIENCE_MS));
	assert_int_equal(send(f.client, "more", 4, MSG_NOSIGNAL), 4);
	assert_false(sandbox_readable(f.leg0, 50));
	assert_int_equal(seen(&f.up->redirected), 100);
	assert_int_equal(seen(&f.up->passed), 0);
	flow_close(&f);
}

/* --- the slow reader -------------------------------------------------------------------------- */

static void a_sink_that_does_not_read_closes_the_gate_once(void **state)
{
	struct events events;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	send_until_stalled(&f);
	events = drain_ring(0);
	assert_int_equal(events.count, 1);
	assert_int_equal(events.last.kind, LB_EVENT_GATE_USER);
	assert_int_equal(events.last.index, LEG0);
	assert_int_equal(mode(f.up), LB_GATE_USER);
	assert_int_equal(f.up->episodes, 1);
	assert_int_equal(drain_ring(1).count, 0);
	/* All received bytes are counted. The sink's send buffer, which the kernel doubled, limits
	 * how much is redirected beyond the reader's buffer. */
	assert_int_equal(seen(&f.up->redirected) + seen(&f.up->passed),
			 sandbox_tcp_info(f.leg0).tcpi_bytes_received);
	assert_true(seen(&f.up->redirected) > 0);
	assert_true(seen(&f.up->redirected) <= 4u * FLOW_BUFFER);
	assert_true(seen(&f.up->passed) > 0);
	flow_close(&f);
}

static void after_a_stall_every_byte_arrives_in_order(void **state)
{
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	send_until_stalled(&f);
	deliver_everything(&f);
	assert_int_equal(seen(&f.up->redirected) + seen(&f.up->passed), f.sent);
	assert_int_equal(seen(&f.up->passed), f.up->user_done);
	flow_close(&f);
}

static void the_gate_opens_by_itself_when_all_is_written(void **state)
{
	uint64_t redirected, passed;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	send_until_stalled(&f);
	deliver_everything(&f);
	redirected = seen(&f.up->redirected);
	passed = seen(&f.up->passed);
	drain_ring(0);
	carry(f.client, f.server, 1000, f.sent);
	assert_int_equal(mode(f.up), LB_GATE_KERNEL);
	assert_int_equal(seen(&f.up->redirected), redirected + 1000);
	assert_int_equal(seen(&f.up->passed), passed);
	assert_int_equal(drain_ring(0).count, 0);
	flow_close(&f);
}

static void the_gate_stays_closed_while_the_daemon_holds_a_byte(void **state)
{
	struct flow f;
	char byte;

	sandbox_required();
	f = flow_open_inserted();
	f.up->passed = f.up->user_done = 10; /* as if the daemon had read ten bytes */
	f.up->user_done--;                   /* as if it had yet to write the last one */
	assert_int_equal(send(f.client, "x", 1, 0), 1);
	assert_true(sandbox_readable(f.leg0, PATIENCE_MS));
	assert_int_equal(recv(f.leg0, &byte, 1, 0), 1);
	assert_int_equal(mode(f.up), LB_GATE_USER);
	assert_int_equal(seen(&f.up->passed), 11);
	assert_int_equal(seen(&f.up->redirected), 0);
	flow_close(&f);
}

static void each_worker_hears_of_its_own_flows_only(void **state)
{
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	f.up->worker = 1;
	send_until_stalled(&f);
	assert_int_equal(drain_ring(0).count, 0);
	assert_true(sandbox_readable(lb_ring_fd(kernel, 1), 0));
	assert_int_equal(drain_ring(1).count, 1);
	assert_false(sandbox_readable(lb_ring_fd(kernel, 1), 0));
	flow_close(&f);
}

static void a_lost_record_is_told_once(void **state)
{
	const uint32_t worker = 1;
	struct events events = {};
	int rings_fd = -1;
	struct flow f;
	struct lb_pin_object objects[LB_PIN_OBJECTS_MAX];

	sandbox_required();
	for (size_t i = 0, n = lb_load_objects(&kernel->load, objects); i < n; i++)
		if (!strcmp(objects[i].name, "lb_rings"))
			rings_fd = objects[i].fd;
	assert_int_equal(bpf_map_delete_elem(rings_fd, &worker), 0);
	f = flow_open_inserted();
	f.up->worker = worker;
	send_until_stalled(&f);
	assert_true(lb_ring_consume(kernel, worker, count_event, &events));
	assert_false(lb_ring_consume(kernel, worker, count_event, &events));
	assert_int_equal(events.count, 0);
	assert_int_equal(mode(f.up), LB_GATE_USER);
	flow_close(&f);
	assert_int_equal(lb_load_set_ring(&kernel->load, worker, lb_ring_fd(kernel, worker)), 0);
}

/*
 * Passed skbs must not wait behind redirected ones in the queue of the same socket: the kernel
 * would charge them without the socket's lock.
 */
static void while_one_direction_is_with_the_daemon_the_other_one_goes_there_too(void **state)
{
	struct events events = {};
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	send_until_stalled(&f);
	events = drain_ring(0);
	assert_int_equal(events.count, 1);
	for (int i = 0; i < PATIENCE_MS && !sink_is_drained(&f); i++)
		usleep(1000);
	assert_true(sink_is_drained(&f));

	carry(f.server, f.leg1, 1000, 7);
	assert_int_equal(seen(&f.down->passed), 1000);
	assert_int_equal(seen(&f.down->redirected), 0);
	events = drain_ring(0);
	assert_int_equal(events.count, 1);
	assert_int_equal(events.last.index, LEG1);

	deliver_everything(&f);
	__atomic_store_n(&f.down->user_done, 1000, __ATOMIC_RELEASE);
	carry(f.server, f.client, 1000, 1007);
	assert_int_equal(seen(&f.down->redirected), 1000);
	flow_close(&f);
}

/* --- nobody there ----------------------------------------------------------------------------- */

static void without_a_peer_bytes_are_passed_not_dropped(void **state)
{
	struct flow f;

	sandbox_required();
	f = flow_open();
	insert(&f, LEG0, f.leg0);
	carry(f.client, f.leg0, 1000, 0);
	assert_int_equal(seen(&f.up->passed), 1000);
	assert_int_equal(seen(&f.up->redirected), 0);
	/* There is one event for the first passed byte, and none while the daemon has yet to write
	 * it. */
	carry(f.client, f.leg0, 1000, 1000);
	assert_int_equal(drain_ring(0).count, 1);
	flow_close(&f);
}

static void when_the_peer_goes_the_daemon_is_told_and_gets_the_bytes(void **state)
{
	struct events events;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	carry(f.client, f.server, 100, 0);
	lb_cleanup_close(&f.leg1);
	f.leg1 = -1;
	carry(f.client, f.leg0, 1000, 100);
	assert_int_equal(seen(&f.up->passed), 1000);
	assert_int_equal(seen(&f.up->redirected), 100);
	events = drain_ring(0);
	assert_int_equal(events.count, 1);
	assert_int_equal(events.last.index, LEG0);
	flow_close(&f);
}

static void a_sink_that_was_shut_down_takes_nothing_more(void **state)
{
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	carry(f.client, f.server, 100, 0);
	assert_int_equal(shutdown(f.leg1, SHUT_WR), 0);
	carry(f.client, f.leg0, 1000, 100);
	assert_int_equal(seen(&f.up->passed), 1000);
	assert_int_equal(seen(&f.up->redirected), 100);
	flow_close(&f);
}

static void an_unknown_cookie_is_passed_and_not_counted(void **state)
{
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	lb_sockmap_tables_forget(kernel, f.cookie[LEG0]);
	carry(f.client, f.leg0, 1000, 0);
	assert_int_equal(seen(&f.up->passed), 0);
	assert_int_equal(seen(&f.up->redirected), 0);
	flow_close(&f);
}

/* --- limits ----------------------------------------------------------------------------------- */

/*
 * Sets limits for the direction from client to server: buckets 1 and 2, as the daemon does before
 * it inserts a leg.
 */
static struct lb_bucket *limit(struct flow *f, uint64_t client_rate, uint64_t backend_rate)
{
	struct lb_bucket *b = lb_sockmap_tables_buckets(kernel);

	lb_bucket_init(&b[1], client_rate);
	lb_bucket_init(&b[2], backend_rate);
	f->up->bucket[0] = 1;
	f->up->bucket[1] = 2;
	return b;
}

/* The debt outlasts the test, and the burst allows it. So the clock plays no part. */
static void what_is_redirected_is_charged_to_both_buckets(void **state)
{
	const uint64_t minute_ns = 60000000000, ahead = lb_clock_ns() + minute_ns;
	struct lb_bucket *b;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	b = limit(&f, 1000000, 2000000);
	b[1].burst_ns = b[2].burst_ns = 2 * minute_ns;
	b[1].tat = b[2].tat = ahead;
	carry(f.client, f.server, 1000, 0);
	carry(f.server, f.client, 1000, 0);
	assert_int_equal(seen(&f.up->redirected), 1000);
	assert_int_equal(seen(&b[1].tat), ahead + 1000000);
	assert_int_equal(seen(&b[2].tat), ahead + 500000);
	flow_close(&f);
}

static void without_budget_in_either_bucket_bytes_go_to_the_daemon_uncharged(void **state)
{
	for (unsigned int which = 1; which <= 2; which++) {
		uint64_t far = lb_clock_ns() + 3600000000000ull;
		struct events events;
		struct lb_bucket *b;
		struct flow f;

		sandbox_required();
		f = flow_open_inserted();
		b = limit(&f, 1000000, 1000000);
		carry(f.client, f.server, 100, 0);
		b[which].tat = far;
		carry(f.client, f.leg0, 1000, 100);
		assert_int_equal(seen(&f.up->passed), 1000);
		assert_int_equal(mode(f.up), LB_GATE_USER);
		assert_int_equal(seen(&b[which].tat), far);
		events = drain_ring(0);
		assert_int_equal(events.count, 1);
		assert_int_equal(events.last.index, LEG0);
		/* The daemon has written everything and there is budget again, so the program
		 * redirects by itself. */
		__atomic_store_n(&f.up->user_done, 1000, __ATOMIC_RELEASE);
		b[which].tat = 0;
		carry(f.client, f.server, 500, 1100);
		assert_int_equal(seen(&f.up->redirected), 600);
		assert_int_equal(mode(f.up), LB_GATE_KERNEL);
		flow_close(&f);
	}
}

/* The debt is 1 ms below or above half a burst. The gate tells when the program has judged it. */
static void half_a_burst_is_left_to_those_who_wait_in_the_daemon(void **state)
{
	sandbox_required();
	for (int64_t more_ns = -1000000; more_ns <= 1000000; more_ns += 2000000) {
		struct flow f = flow_open_inserted();
		struct pollfd ends[] = {{f.leg0, POLLIN}, {f.server, POLLIN}};
		struct lb_bucket *b = limit(&f, 1000000, 0);
		uint64_t from_ns = lb_clock_ns() + more_ns;
		bool early;

		b[1].tat = from_ns + LB_BUCKET_BURST_NS / 2 - lb_bucket_cost(b[1].price, 1);
		assert_int_equal(send(f.client, "x", 1, 0), 1);
		assert_true(poll(ends, 2, PATIENCE_MS) > 0);
		early = seen(&f.up->last_ns) < from_ns;
		assert_int_equal(seen(&f.up->passed), early);
		assert_int_equal(seen(&f.up->redirected), !early);
		flow_close(&f);
	}
}

static void more_than_a_burst_is_the_daemons_to_cut(void **state)
{
	struct lb_bucket *b;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	b = limit(&f, 10000, 0);
	carry(f.client, f.leg0, 600, 0); /* more than the burst, which is 500 bytes */
	assert_int_equal(seen(&f.up->passed), 600);
	assert_int_equal(seen(&b[1].tat), 0);
	flow_close(&f);
}

static void the_other_direction_has_limits_of_its_own(void **state)
{
	struct lb_bucket *b;
	struct flow f;

	sandbox_required();
	f = flow_open_inserted();
	b = limit(&f, 1000000, 0);
	b[1].tat = lb_clock_ns() + 3600000000000ull;
	carry(f.server, f.client, 1000, 0);
	assert_int_equal(seen(&f.down->redirected), 1000);
	flow_close(&f);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_stream_crosses_both_ways_in_the_kernel),
		cmocka_unit_test(the_gate_knows_when_the_last_byte_came),
		cmocka_unit_test(the_gate_knows_when_the_first_byte_came),
		cmocka_unit_test(a_bare_fin_is_seen_by_the_daemon_and_harms_no_sink),
		cmocka_unit_test(what_comes_for_a_dead_sink_goes_nowhere),
		cmocka_unit_test(a_sink_that_does_not_read_closes_the_gate_once),
		cmocka_unit_test(after_a_stall_every_byte_arrives_in_order),
		cmocka_unit_test(the_gate_opens_by_itself_when_all_is_written),
		cmocka_unit_test(the_gate_stays_closed_while_the_daemon_holds_a_byte),
		cmocka_unit_test(each_worker_hears_of_its_own_flows_only),
		cmocka_unit_test(a_lost_record_is_told_once),
		cmocka_unit_test(
			while_one_direction_is_with_the_daemon_the_other_one_goes_there_too),
		cmocka_unit_test(without_a_peer_bytes_are_passed_not_dropped),
		cmocka_unit_test(when_the_peer_goes_the_daemon_is_told_and_gets_the_bytes),
		cmocka_unit_test(a_sink_that_was_shut_down_takes_nothing_more),
		cmocka_unit_test(an_unknown_cookie_is_passed_and_not_counted),
		cmocka_unit_test(what_is_redirected_is_charged_to_both_buckets),
		cmocka_unit_test(without_budget_in_either_bucket_bytes_go_to_the_daemon_uncharged),
		cmocka_unit_test(half_a_burst_is_left_to_those_who_wait_in_the_daemon),
		cmocka_unit_test(more_than_a_burst_is_the_daemons_to_cut),
		cmocka_unit_test(the_other_direction_has_limits_of_its_own),
	};

	return cmocka_run_group_tests(tests, flow_setup, flow_teardown);
}
