/* SPDX-License-Identifier: MIT */
/* The sink: what it wants, its limits, and the order of its events among several threads. */
#include "cluster/copies/inbox.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define THREADS 3u
#define ENDS    20000u

static struct lb_copy_inbox in;
static struct lb_copies_report report;
static uint64_t taken[THREADS], all_taken;

/* A lost wake-up leaves the loop asleep for good. */
static void wake(void *arg)
{
	do {
		for (struct lb_copy_event *e; (e = lb_copy_inbox_take(&in)); all_taken++) {
			assert_int_equal(e->id / THREADS, taken[e->id % THREADS]++);
			free(e);
		}
	} while (!lb_copy_queue_sleep(&in.queue));
	if (all_taken == THREADS * ENDS)
		lb_loop_stop(in.loop);
}

static int open_inbox(void **state)
{
	struct lb_loop *loop;

	assert_int_equal(lb_loop_new(&loop), 0);
	memset(&in, 0, sizeof(in));
	lb_copy_inbox_init(&in, loop, wake);
	return 0;
}

static int close_inbox(void **state)
{
	lb_copy_queue_fini(&in.queue);
	lb_loop_free(in.loop);
	return 0;
}

static bool wants(uint32_t own, uint32_t source)
{
	const struct lb_passing_key key = {.own = {own}, .protocol = own ? IPPROTO_TCP : 0};

	return in.sink.wants(&in.sink, &key, (lb_mapped_ip){source});
}

static void it_wants_flows_between_a_shared_address_and_a_source(void **state)
{
	static const lb_mapped_ip shared[] = {{5000}, {5001}};

	assert_false(wants(5000, 1));
	for (report.sources_count = 0; report.sources_count < LB_COPIES_SOURCES_MAX;) {
		report.sources[report.sources_count].addr[0] = report.sources_count + 1;
		report.sources_count++;
	}
	lb_copy_inbox_want(&in, shared, 2, &report);
	for (uint32_t source = 1; source <= LB_COPIES_SOURCES_MAX; source++)
		assert_true(wants(5000 + source % 2, source));
	assert_false(wants(1, 5000) || wants(5002, 1) || wants(5000, 5001));
	assert_false(wants(0, 0) || wants(5000, 0));

	strcpy(report.heir, "heir");
	lb_copy_inbox_want(&in, shared, 1, &report);
	assert_true(wants(0, 0) && wants(5000, 0));
	assert_false(wants(5001, 1) || wants(5001, 0));
}

static void a_full_inbox_refuses_sticky_clients_first_and_never_an_end(void **state)
{
	uint32_t count = 0;

	in.sticky = 100;
	while (in.sink.put(&in.sink, &(struct lb_copy){1, LB_COPY_STICKY}))
		count++;
	assert_int_equal(count, LB_COPY_INBOX_STICKY_MAX - 100);
	while (in.sink.put(&in.sink, &(struct lb_copy){1, LB_COPY_TCP}))
		count++;
	assert_int_equal(count, LB_COPY_INBOX_MAX);
	in.sink.end(&in.sink, 1, true);
	assert_int_equal(in.count, LB_COPY_INBOX_MAX + 1);
}

static void *end_flows(void *first)
{
	for (uint64_t i = 0; i < ENDS; i++)
		in.sink.end(&in.sink, i * THREADS + (uintptr_t)first, false);
	return NULL;
}

static void each_event_arrives_in_the_order_of_its_thread(void **state)
{
	pthread_t threads[THREADS];

	for (uintptr_t i = 0; i < THREADS; i++)
		assert_int_equal(pthread_create(&threads[i], NULL, end_flows, (void *)i), 0);
	assert_int_equal(lb_loop_run(in.loop), 0);
	for (uint32_t i = 0; i < THREADS; i++) {
		pthread_join(threads[i], NULL);
		assert_int_equal(taken[i], ENDS);
	}
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, open_inbox, close_inbox)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(it_wants_flows_between_a_shared_address_and_a_source),
		TEST(a_full_inbox_refuses_sticky_clients_first_and_never_an_end),
		TEST(each_event_arrives_in_the_order_of_its_thread),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
