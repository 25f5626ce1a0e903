/* SPDX-License-Identifier: MIT */
#include "backend/source/ports.h"

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#define MIN 20000
#define MAX 20099

static struct lb_port_pool *port_pool;
static struct lb_ports *ports;
static struct lb_addr addr;

static int setup(void **state)
{
	assert_int_equal(lb_addr_parse("192.0.2.1:80", &addr), 0);
	assert_int_equal(lb_port_pool_new(&port_pool), 0);
	return lb_ports_open_from(port_pool, NULL, &addr, MIN, MAX, &ports);
}

static int teardown(void **state)
{
	lb_port_pool_free(&port_pool);
	return port_pool != NULL;
}

static void every_port_comes_once_before_any_comes_twice(void **state)
{
	bool seen[MAX - MIN + 1] = {false};

	for (int i = 0; i <= MAX - MIN; i++) {
		uint16_t port = lb_ports_next(ports);

		assert_in_range(port, MIN, MAX);
		assert_false(seen[port - MIN]);
		seen[port - MIN] = true;
	}
}

static void behind_one_that_is_in_use_comes_one_from_elsewhere(void **state)
{
	uint32_t first = lb_ports_next(ports), second, away;

	lb_ports_skip(ports);
	second = lb_ports_next(ports);
	assert_in_range(second, MIN, MAX);
	away = (second + (MAX - MIN + 1) - first) % (MAX - MIN + 1);
	assert_int_equal(away, (MAX - MIN + 1) / 7 + 1);
}

static void a_port_that_a_graft_has_is_not_handed_out(void **state)
{
	lb_ports_take(ports, MIN);
	lb_ports_take(ports, MIN + 64);
	lb_ports_take(ports, MAX);
	for (int i = 0; i < 3 * (MAX - MIN); i++) {
		uint16_t port = lb_ports_next(ports);

		assert_true(port != MIN && port != MIN + 64 && port != MAX);
	}
	lb_ports_release(ports, MIN + 64);
	for (int i = 0; i <= MAX - MIN; i++)
		if (lb_ports_next(ports) == MIN + 64)
			return;
	fail_msg("a port that was left does not come back");
}

static void when_all_are_taken_there_is_none(void **state)
{
	for (uint16_t port = MIN; port <= MAX; port++)
		lb_ports_take(ports, port);
	assert_int_equal(lb_ports_next(ports), 0);
}

static void only_free_ports_of_the_range_may_be_grafted(void **state)
{
	assert_true(lb_ports_may_graft(ports, MIN));
	assert_true(lb_ports_may_graft(ports, MAX));
	assert_false(lb_ports_may_graft(ports, MIN - 1));
	assert_false(lb_ports_may_graft(ports, MAX + 1));
	lb_ports_take(ports, MIN);
	assert_false(lb_ports_may_graft(ports, MIN));
	/* Ports outside of the pool's range are ignored. */
	lb_ports_take(ports, 80);
	lb_ports_release(ports, 65535);
}

static void backends_with_one_address_share_a_book(void **state)
{
	struct lb_ports *again = NULL, *other = NULL;
	struct lb_addr addr2;

	assert_int_equal(lb_ports_open_from(port_pool, NULL, &addr, MIN, MAX, &again), 0);
	assert_ptr_equal(again, ports);
	assert_int_equal(lb_addr_parse("192.0.2.1:81", &addr2), 0);
	assert_int_equal(lb_ports_open_from(port_pool, NULL, &addr2, MIN, MAX, &other), 0);
	assert_ptr_not_equal(other, ports);
	assert_int_equal(lb_port_pool_count(port_pool), 2);
}

static void a_book_stays_until_its_last_holder_lets_go(void **state)
{
	struct lb_ports *again = lb_ports_hold(ports), *anew = NULL;

	lb_ports_take(ports, MIN);
	lb_ports_close(&ports);
	assert_null(ports);
	assert_int_equal(lb_ports_open_from(port_pool, NULL, &addr, MIN, MAX, &anew), 0);
	assert_ptr_equal(anew, again);
	assert_false(lb_ports_may_graft(anew, MIN));
	lb_ports_close(&again);
	lb_ports_close(&anew);
	assert_int_equal(lb_port_pool_count(port_pool), 0);
	/*
	 * The last holder has closed the port allocator, so the pool has freed it. A new one starts
	 * with all ports free.
	 */
	assert_int_equal(lb_ports_open_from(port_pool, NULL, &addr, MIN, MAX, &anew), 0);
	assert_true(lb_ports_may_graft(anew, MIN));
}

static bool churning;

static void *churn(void *arg)
{
	while (__atomic_load_n(&churning, __ATOMIC_RELAXED)) {
		struct lb_ports *p = NULL, *more;

		assert_int_equal(lb_ports_open_from(port_pool, NULL, &addr, MIN, MAX, &p), 0);
		more = lb_ports_hold(p);
		lb_ports_take(p, MIN);
		lb_ports_release(p, MIN);
		lb_ports_close(&p);
		assert_in_range(lb_ports_next(more), MIN, MAX);
		lb_ports_close(&more);
	}
	return NULL;
}

static void books_come_and_go_while_others_look_for_them(void **state)
{
	pthread_t threads[4];

	lb_ports_close(&ports);
	churning = true;
	for (int i = 0; i < 4; i++)
		assert_int_equal(pthread_create(&threads[i], NULL, churn, NULL), 0);
	for (int i = 0; i < 20000; i++) {
		assert_int_equal(lb_ports_open_from(port_pool, NULL, &addr, MIN, MAX, &ports), 0);
		lb_ports_close(&ports);
	}
	__atomic_store_n(&churning, false, __ATOMIC_RELAXED);
	for (int i = 0; i < 4; i++)
		pthread_join(threads[i], NULL);
	assert_int_equal(lb_port_pool_count(port_pool), 0);
}

static void a_range_of_one_port_works(void **state)
{
	struct lb_ports *one = NULL;
	struct lb_addr addr2;

	assert_int_equal(lb_addr_parse("[2001:db8::1]:80", &addr2), 0);
	assert_int_equal(lb_ports_open_from(port_pool, NULL, &addr2, 1024, 1024, &one), 0);
	assert_int_equal(lb_ports_next(one), 1024);
	assert_int_equal(lb_ports_next(one), 1024);
	lb_ports_take(one, 1024);
	assert_int_equal(lb_ports_next(one), 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

static void barred_ports_are_not_handed_out(void **state)
{
	struct lb_port_set barred = {0};

	lb_port_set_add(&barred, MIN, MAX - 1);
	lb_port_pool_bar(port_pool, &barred);
	assert_int_equal(lb_ports_next(ports), MAX);
	assert_false(lb_ports_may_graft(ports, MIN));
	assert_true(lb_ports_may_graft(ports, MAX));
	lb_port_set_add(&barred, MAX, MAX);
	lb_port_pool_bar(port_pool, &barred);
	assert_int_equal(lb_ports_next(ports), 0);
}

static struct lb_ports *ports_from(const char *host)
{
	struct lb_ports *p = NULL;
	struct lb_addr own;

	assert_int_equal(lb_addr_parse_host(AF_INET, host, &own), 0);
	assert_int_equal(lb_ports_open_from(port_pool, &own, &addr, MIN, MAX, &p), 0);
	return p;
}

static void each_own_address_has_all_ports_to_itself(void **state)
{
	struct lb_ports *a = ports_from("192.0.2.7"), *b = ports_from("192.0.2.8");

	assert_ptr_not_equal(a, b);
	assert_ptr_equal(ports_from("192.0.2.7"), a);
	for (uint32_t port = MIN; port <= MAX; port++)
		lb_ports_take(a, (uint16_t)port);
	assert_int_equal(lb_ports_next(a), 0);
	assert_in_range(lb_ports_next(b), MIN, MAX);
	assert_true(lb_ports_may_graft(b, MIN));
	lb_ports_release(a, MIN + 3);
	assert_int_equal(lb_ports_next(a), MIN + 3);
}

/*
 * A reload may add the first source addresses to a rule, or remove all of them, while grafted flows
 * are open.
 */
static void ports_of_an_address_and_of_any_address_never_meet(void **state)
{
	struct lb_ports *a = ports_from("192.0.2.7"), *b = ports_from("192.0.2.8");

	lb_ports_take(a, MIN);
	lb_ports_take(b, MIN + 1);
	lb_ports_take(ports, MIN + 2);
	assert_false(lb_ports_may_graft(ports, MIN));
	assert_false(lb_ports_may_graft(ports, MIN + 1));
	assert_false(lb_ports_may_graft(a, MIN + 2));
	assert_true(lb_ports_may_graft(a, MIN + 1));
	assert_true(lb_ports_may_graft(ports, MIN + 3));
}

static void shared_ports_come_in_a_row_and_go_round(void **state)
{
	static const uint16_t row[] = {1024, 1025, 40000, 65535};
	struct lb_port_set shared = {0};
	uint16_t port = 0;

	assert_int_equal(lb_ports_next_shared(ports, 7), 0);
	for (size_t i = 0; i < 4; i++)
		lb_port_set_add(&shared, row[i], row[i]);
	lb_port_pool_share(port_pool, &shared);
	assert_int_equal(lb_ports_shared_count(ports), 4);
	for (size_t i = 0; i < 9; i++) {
		port = lb_ports_next_shared(ports, port);
		assert_int_equal(port, row[i % 4]);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(every_port_comes_once_before_any_comes_twice),
		TEST(behind_one_that_is_in_use_comes_one_from_elsewhere),
		TEST(a_port_that_a_graft_has_is_not_handed_out),
		TEST(when_all_are_taken_there_is_none),
		TEST(only_free_ports_of_the_range_may_be_grafted),
		TEST(backends_with_one_address_share_a_book),
		TEST(a_book_stays_until_its_last_holder_lets_go),
		TEST(books_come_and_go_while_others_look_for_them),
		TEST(a_range_of_one_port_works),
		TEST(barred_ports_are_not_handed_out),
		TEST(each_own_address_has_all_ports_to_itself),
		TEST(ports_of_an_address_and_of_any_address_never_meet),
		TEST(shared_ports_come_in_a_row_and_go_round),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
