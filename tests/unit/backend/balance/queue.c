/* SPDX-License-Identifier: MIT */
#include "backend/balance/queue.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define WAITERS 32

struct fixture {
	struct lb_backend backend, *set[1];
	struct lb_backend_config config;
	struct lb_pool pool;
	struct lb_select *select;
	struct lb_wakeup_queue wakeups;
	struct lb_waiter waiters[WAITERS];
};

static struct fixture fx;
static int notified;

static void notify(struct lb_wakeup_queue *wakeups)
{
	notified++;
}

/* Creates one backend that admits one connection. */
static void setup(void)
{
	memset(&fx, 0, sizeof(fx));
	notified = 0;
	fx.config.addr = (char *)"a:1";
	fx.backend = (struct lb_backend){.config = &fx.config,
					 .pool = &fx.pool,
					 .id = 1,
					 .holders = 1,
					 .weight = 1,
					 .limit = 1};
	fx.set[0] = &fx.backend;
	fx.pool = (struct lb_pool){.backends = fx.set, .count = 1};
	pthread_mutex_init(&fx.pool.lock, NULL);
	assert_int_equal(lb_select_new(&fx.select, &fx.pool, LB_BALANCE_LEAST_CONNECTIONS), 0);
	lb_wakeup_queue_init(&fx.wakeups, notify);
}

static void teardown(void)
{
	lb_select_free(&fx.select);
	lb_wakeup_queue_fini(&fx.wakeups);
}

static struct lb_backend *take(void)
{
	const struct lb_select_ask ask = {};

	return lb_select_take(fx.select, &ask, NULL);
}

/* Lets waiter <i> wait for a connection of <client>. */
static int waits(int i, char client)
{
	fx.waiters[i].client = (uint64_t)client;
	fx.waiters[i].wakeups = &fx.wakeups;
	return lb_select_wait(fx.select, &fx.waiters[i], WAITERS);
}

/*
 * Returns the number of the next waiter that was granted a backend; -1: none. The waiter takes the
 * backend.
 */
static int served(void)
{
	struct lb_waiter *w = lb_wakeup_queue_next(&fx.wakeups);

	if (!w)
		return -1;
	assert_ptr_equal(lb_select_dequeue(fx.select, w), &fx.backend);
	return (int)(w - fx.waiters);
}

static void assert_order(const char *clients, const char *order)
{
	setup();
	assert_non_null(take());
	for (int i = 0; clients[i]; i++)
		assert_int_equal(waits(i, clients[i]), 0);
	assert_int_equal(lb_select_waiting(fx.select), strlen(clients));
	for (int i = 0; order[i]; i++) {
		assert_int_equal(served(), -1);
		lb_select_release(fx.select, &fx.backend);
		assert_int_equal(served(), order[i] - '0');
	}
	assert_int_equal(lb_select_waiting(fx.select), 0);
	teardown();
}

static void first_come_first_served_by_turns_over_clients(void **state)
{
	assert_order("abcd", "0123");
	assert_order("aaaa", "0123");
	assert_order("aaab", "0312");
	assert_order("aabbc", "02413");
	assert_order("aaabbbccc", "036147258");
}

static void new_clients_do_not_keep_a_client_from_its_next_turn(void **state)
{
	setup();
	assert_non_null(take());
	for (int i = 0; i < 3; i++)
		assert_int_equal(waits(i, 'a'), 0);
	/* Each time before a waiter is served, another client joins the queue. */
	for (int i = 0; i < 3; i++) {
		assert_int_equal(waits(3 + i, (char)('b' + i)), 0);
		lb_select_release(fx.select, &fx.backend);
		assert_int_equal(served(), i == 1 ? 3 : i / 2);
	}
	for (int i = 0; i < 3; i++)
		assert_null(lb_select_dequeue(fx.select, &fx.waiters[(int[]){2, 4, 5}[i]]));
	assert_int_equal(lb_select_waiting(fx.select), 0);
	teardown();
}

/*
 * Client a has connections 0, 1 and 2 in the queue, client b has connection 3. One connection of
 * client a gives up.
 */
static void a_client_keeps_its_turn_when_one_of_its_connections_gives_up(void **state)
{
	const char *const order[] = {"132", "032", "031"};

	for (int gone = 0; gone < 3; gone++) {
		setup();
		assert_non_null(take());
		for (int i = 0; i < 4; i++)
			assert_int_equal(waits(i, i < 3 ? 'a' : 'b'), 0);
		assert_null(lb_select_dequeue(fx.select, &fx.waiters[gone]));
		for (int i = 0; i < 3; i++) {
			lb_select_release(fx.select, &fx.backend);
			assert_int_equal(served(), order[gone][i] - '0');
		}
		teardown();
	}
}

static void one_that_has_tried_the_free_backend_is_passed_over_until_it_may_again(void **state)
{
	const uint64_t tried[] = {1};

	setup();
	assert_non_null(take());
	fx.waiters[0].ask = (struct lb_select_ask){.tried = tried, .tried_count = 1};
	assert_int_equal(waits(0, 'a'), 0);
	assert_int_equal(waits(1, 'b'), 0);
	lb_select_release(fx.select, &fx.backend);
	assert_int_equal(served(), 1);
	lb_select_release(fx.select, &fx.backend);
	assert_int_equal(served(), -1);
	lb_select_forget_tried(fx.select, &fx.waiters[0]);
	assert_int_equal(served(), 0);
	teardown();
}

static void a_queue_that_is_full_takes_nobody(void **state)
{
	setup();
	assert_non_null(take());
	for (int i = 0; i < 3; i++)
		assert_int_equal(lb_select_wait(fx.select, &fx.waiters[i], 3), 0);
	assert_int_equal(lb_select_wait(fx.select, &fx.waiters[3], 3), -ENOSPC);
	assert_int_equal(fx.waiters[3].state, LB_WAITER_OUT);
	assert_null(lb_select_dequeue(fx.select, &fx.waiters[1]));
	assert_int_equal(lb_select_wait(fx.select, &fx.waiters[3], 3), 0);
	assert_null(lb_select_dequeue(fx.select, &fx.waiters[0]));
	assert_null(lb_select_dequeue(fx.select, &fx.waiters[2]));
	assert_null(lb_select_dequeue(fx.select, &fx.waiters[3]));
	teardown();
}

static void room_that_comes_in_between_is_granted_at_once(void **state)
{
	setup();
	assert_int_equal(waits(0, 'a'), 0);
	assert_int_equal(notified, 1);
	assert_int_equal(served(), 0);
	assert_null(take());
	teardown();
}

static void who_leaves_at_the_last_moment_has_its_backend(void **state)
{
	setup();
	assert_non_null(take());
	assert_int_equal(waits(0, 'a'), 0);
	lb_select_release(fx.select, &fx.backend);
	assert_ptr_equal(lb_select_dequeue(fx.select, &fx.waiters[0]), &fx.backend);
	assert_int_equal(served(), -1);
	assert_int_equal(fx.backend.active, 1);
	teardown();
}

static void one_notification_covers_all_waiters(void **state)
{
	setup();
	fx.backend.limit = 3;
	for (int i = 0; i < 3; i++)
		assert_non_null(take());
	for (int i = 0; i < 3; i++)
		assert_int_equal(waits(i, (char)('a' + i)), 0);
	for (int i = 0; i < 3; i++)
		lb_select_release(fx.select, &fx.backend);
	assert_int_equal(notified, 1);
	for (int i = 0; i < 3; i++)
		assert_int_equal(served(), i);
	assert_int_equal(served(), -1);
	teardown();
}

static void a_backend_that_comes_up_takes_in_those_who_wait(void **state)
{
	setup();
	assert_non_null(take());
	assert_int_equal(waits(0, 'a'), 0);
	assert_int_equal(lb_select_mark(fx.select, &fx.backend, LB_BACKEND_DOWN, true), 0);
	lb_select_release(fx.select, &fx.backend);
	assert_int_equal(served(), -1);
	assert_int_equal(lb_select_mark(fx.select, &fx.backend, LB_BACKEND_DOWN, false), 0);
	assert_int_equal(served(), 0);
	teardown();
}

static unsigned int notifications, woken;

static void count_notification(struct lb_wakeup_queue *q)
{
	notifications++;
}

static void count_waiter(struct lb_waiter *w)
{
	woken++;
}

static void waiters_that_a_slice_leaves_get_another_notification(void **state)
{
	static struct lb_waiter many[LB_WAKEUP_SLICE + 1];
	struct lb_wakeup_queue q;

	lb_wakeup_queue_init(&q, count_notification);
	for (unsigned int i = 0; i <= LB_WAKEUP_SLICE; i++)
		lb_wakeup_queue_add(&q, &many[i]);
	lb_wakeup_queue_serve(&q, count_waiter);
	assert_true(woken == LB_WAKEUP_SLICE && notifications == 2);
	lb_wakeup_queue_serve(&q, count_waiter);
	assert_true(woken == LB_WAKEUP_SLICE + 1 && notifications == 2);
	lb_wakeup_queue_fini(&q);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(first_come_first_served_by_turns_over_clients),
		cmocka_unit_test(new_clients_do_not_keep_a_client_from_its_next_turn),
		cmocka_unit_test(a_client_keeps_its_turn_when_one_of_its_connections_gives_up),
		cmocka_unit_test(
			one_that_has_tried_the_free_backend_is_passed_over_until_it_may_again),
		cmocka_unit_test(a_queue_that_is_full_takes_nobody),
		cmocka_unit_test(room_that_comes_in_between_is_granted_at_once),
		cmocka_unit_test(who_leaves_at_the_last_moment_has_its_backend),
		cmocka_unit_test(one_notification_covers_all_waiters),
		cmocka_unit_test(a_backend_that_comes_up_takes_in_those_who_wait),
		cmocka_unit_test(waiters_that_a_slice_leaves_get_another_notification),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
