/* SPDX-License-Identifier: MIT */
/* Limits that several rules share, beside a program that counts as the kernel's does. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "rule/limits/rule_limit.h"

#define RULES 4u
#define ALL   20u
#define PAIR  7u
#define OWN   9u

static struct rule {
	struct lb_rule_limit *limit;
	struct lb_rule_limit_nat nat;
	struct lb_nat_rule entry;
	uint32_t of_program, of_daemon;
} rules[RULES];
static struct lb_wakeup_queue wakeups;

static uint32_t count_program(const struct lb_rule_limit_nat *nat)
{
	return lb_container_of(nat, struct rule, nat)->of_program;
}

static void ignore(struct lb_wakeup_queue *queue)
{
}

/* All rules share <all>, the first two also PAIR, and the last one has a limit of its own. */
static struct lb_rule_config config_of(unsigned int i, uint32_t all)
{
	static struct lb_shared_limit_config shared[] = {{"all"}, {"pair", PAIR}};

	shared[0].max_connections = all;
	return (struct lb_rule_config){.max_connections = i == RULES - 1 ? OWN : 0,
				       .shared_limits = shared,
				       .shared_limits_count = i < 2 ? 2 : 1};
}

static int set_up(void **state)
{
	lb_wakeup_queue_init(&wakeups, ignore);
	for (unsigned int i = 0; i < RULES; i++) {
		const struct lb_rule_config config = config_of(i, ALL);

		rules[i] = (struct rule){.nat = {&rules[i].entry, count_program}};
		if (lb_rule_limit_new(&rules[i].limit, &config))
			return -1;
		lb_rule_limit_set_nat(rules[i].limit, &rules[i].nat);
	}
	return 0;
}

static int tear_down(void **state)
{
	for (unsigned int i = 0; i < RULES; i++)
		lb_rule_limit_free(&rules[i].limit);
	lb_wakeup_queue_fini(&wakeups);
	return 0;
}

static uint32_t open_in(unsigned int first, unsigned int end)
{
	uint32_t sum = 0;

	for (unsigned int i = first; i < end; i++)
		sum += rules[i].of_program + rules[i].of_daemon;
	return sum;
}

static bool has_room(unsigned int i)
{
	return open_in(0, RULES) < ALL && (i >= 2 || open_in(0, 2) < PAIR) &&
	       (i < RULES - 1 || open_in(i, RULES) < OWN);
}

static void a_client_gets_a_slot_exactly_when_all_limits_have_one(void **state)
{
	uint32_t by_program = 0;

	srandom(1);
	for (unsigned int n = 0; n < 200000; n++) {
		unsigned int i = (unsigned int)random() % RULES;
		struct rule *r = &rules[i];
		bool room = has_room(i);

		if (random() % 100 < (n / 500 % 2 ? 35 : 65)) {
			if (r->of_program && random() % 2) {
				r->of_program--;
			} else if (r->of_daemon) {
				r->of_daemon--;
				lb_rule_limit_release(r->limit);
			}
		} else if (r->of_program + r->entry.used < r->entry.limit && random() % 4) {
			assert_true(room);
			r->of_program++;
			by_program++;
		} else {
			assert_int_equal(lb_rule_limit_take(r->limit), room);
			r->of_daemon += room;
		}
	}
	assert_true(by_program > 20000);
}

static void rules_whose_clients_wait_take_turns(void **state)
{
	struct lb_waiter w[4];

	for (unsigned int i = 0; i < ALL; i++)
		assert_true(lb_rule_limit_take(rules[2].limit));
	for (unsigned int i = 0; i < 4; i++) {
		w[i] = (struct lb_waiter){.client = i, .wakeups = &wakeups};
		assert_int_equal(lb_rule_limit_wait(rules[2 + i / 2].limit, &w[i], 2), 0);
	}
	assert_true(rules[0].entry.limit_queued);
	for (unsigned int n = 0; n < 4; n++) {
		unsigned int i = n % 2 * 2 + n / 2;

		lb_rule_limit_release(rules[2].limit);
		assert_false(lb_rule_limit_take(rules[0].limit));
		assert_ptr_equal(lb_wakeup_queue_next(&wakeups), &w[i]);
		assert_true(lb_rule_limit_dequeue(rules[2 + i / 2].limit, &w[i]));
	}
	assert_false(rules[0].entry.limit_queued);
}

static void adopted_connections_count_for_the_other_rules(void **state)
{
	assert_true(lb_rule_limit_take(rules[0].limit));
	for (unsigned int i = 1; i < ALL; i++)
		lb_rule_limit_adopt(rules[2].limit);
	assert_true(rules[0].entry.used >= rules[0].entry.limit);
	assert_false(lb_rule_limit_take(rules[0].limit));
}

static void a_reload_lowers_and_raises_the_limit(void **state)
{
	struct lb_waiter w = {.wakeups = &wakeups};
	struct lb_rule_config config = config_of(0, 1);

	assert_true(lb_rule_limit_take(rules[2].limit));
	assert_int_equal(lb_rule_limit_set(rules[0].limit, &config), 0);
	assert_false(lb_rule_limit_take(rules[2].limit));
	assert_int_equal(lb_rule_limit_wait(rules[2].limit, &w, 1), 0);
	config.shared_limits_count = 0;
	assert_int_equal(lb_rule_limit_set(rules[0].limit, &config), 0);
	assert_true(lb_rule_limit_dequeue(rules[2].limit, &w));
	assert_int_equal(rules[0].entry.limit, 0);
}

static void slots_above_a_lowered_limit_are_not_used_again(void **state)
{
	const struct lb_rule_config config = config_of(2, 2);

	for (unsigned int i = 0; i < ALL; i++)
		assert_true(lb_rule_limit_take(rules[2].limit));
	assert_int_equal(lb_rule_limit_set(rules[2].limit, &config), 0);
	for (unsigned int open = ALL - 1; open >= 2; open--) {
		lb_rule_limit_release(rules[2].limit);
		assert_true(rules[2].entry.used >= rules[2].entry.limit);
		assert_false(lb_rule_limit_take(rules[2].limit));
	}
	lb_rule_limit_release(rules[2].limit);
	assert_true(lb_rule_limit_take(rules[2].limit));
	assert_false(lb_rule_limit_take(rules[2].limit));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_client_gets_a_slot_exactly_when_all_limits_have_one),
		TEST(rules_whose_clients_wait_take_turns),
		TEST(adopted_connections_count_for_the_other_rules),
		TEST(a_reload_lowers_and_raises_the_limit),
		TEST(slots_above_a_lowered_limit_are_not_used_again),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
