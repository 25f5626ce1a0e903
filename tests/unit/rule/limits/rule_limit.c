/* SPDX-License-Identifier: MIT */
/* The limit of a whole rule, alone and beside a program that counts as the kernel's does. */
#include "rule/limits/rule_limit.h"

#include <errno.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "base/cleanup.h"

#define LIMIT   3u
#define THREADS 3
#define ROUNDS  100000

#define OWN(max) (&(struct lb_rule_config){.max_connections = (max)})

static struct lb_nat_rule entry;
static uint32_t of_program, open_now, exceeded;

static uint32_t count_program(const struct lb_rule_limit_nat *nat)
{
	return __atomic_load_n(&of_program, __ATOMIC_SEQ_CST);
}

static const struct lb_rule_limit_nat nat = {&entry, count_program};

static void ignore(struct lb_wakeup_queue *wakeups)
{
}

static void connections_before_a_limit_count(void **state)
{
	LB_AUTO(lb_rule_limit_free) struct lb_rule_limit *l = NULL;

	assert_int_equal(lb_rule_limit_new(&l, OWN(0)), 0);
	lb_rule_limit_set_nat(l, &nat);
	assert_true(lb_rule_limit_take(l));
	lb_rule_limit_adopt(l);
	of_program = 1;
	assert_int_equal(lb_rule_limit_set(l, OWN(LIMIT)), 0);
	assert_int_equal(entry.limit, LIMIT);
	assert_false(lb_rule_limit_take(l));
	assert_int_equal(entry.used, 2);
	of_program = 0;
	assert_true(lb_rule_limit_take(l));
	assert_false(lb_rule_limit_take(l));
}

static void waiting_clients_come_first(void **state)
{
	LB_AUTO(lb_rule_limit_free) struct lb_rule_limit *l = NULL;
	struct lb_wakeup_queue wakeups;
	struct lb_waiter w[3];

	lb_wakeup_queue_init(&wakeups, ignore);
	assert_int_equal(lb_rule_limit_new(&l, OWN(1)), 0);
	lb_rule_limit_set_nat(l, &nat);
	of_program = 1;
	for (unsigned int i = 0; i < 3; i++) {
		w[i] = (struct lb_waiter){.client = i, .wakeups = &wakeups};
		assert_int_equal(lb_rule_limit_wait(l, &w[i], 2), i < 2 ? 0 : -ENOSPC);
	}
	assert_true(entry.limit_queued);
	of_program = 0;
	assert_false(lb_rule_limit_take(l));
	assert_ptr_equal(lb_wakeup_queue_next(&wakeups), &w[0]);
	assert_true(lb_rule_limit_dequeue(l, &w[0]));
	assert_int_equal(lb_rule_limit_waiting(l), 1);
	assert_false(lb_rule_limit_dequeue(l, &w[1]));
	assert_false(entry.limit_queued);
	lb_wakeup_queue_fini(&wakeups);
}

static void hold_slot(void)
{
	if (__atomic_add_fetch(&open_now, 1, __ATOMIC_SEQ_CST) > 1)
		__atomic_store_n(&exceeded, 1, __ATOMIC_RELAXED);
	__atomic_fetch_sub(&open_now, 1, __ATOMIC_SEQ_CST);
}

static void *run_worker(void *l)
{
	for (int i = 0; i < ROUNDS; i++) {
		if (!lb_rule_limit_take(l))
			continue;
		hold_slot();
		lb_rule_limit_release(l);
	}
	return NULL;
}

static void workers_and_the_program_never_share_the_last_slot(void **state)
{
	LB_AUTO(lb_rule_limit_free) struct lb_rule_limit *l = NULL;
	pthread_t threads[THREADS];

	assert_int_equal(lb_rule_limit_new(&l, OWN(1)), 0);
	lb_rule_limit_set_nat(l, &nat);
	for (int i = 0; i < THREADS; i++)
		assert_int_equal(pthread_create(&threads[i], NULL, run_worker, l), 0);
	for (int i = 0; i < THREADS * ROUNDS; i++) {
		__atomic_fetch_add(&of_program, 1, __ATOMIC_SEQ_CST);
		if (!__atomic_load_n(&entry.used, __ATOMIC_SEQ_CST))
			hold_slot();
		__atomic_fetch_sub(&of_program, 1, __ATOMIC_SEQ_CST);
	}
	for (int i = 0; i < THREADS; i++)
		pthread_join(threads[i], NULL);
	assert_false(exceeded);
	assert_int_equal(entry.used, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(connections_before_a_limit_count),
		cmocka_unit_test(waiting_clients_come_first),
		cmocka_unit_test(workers_and_the_program_never_share_the_last_slot),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
