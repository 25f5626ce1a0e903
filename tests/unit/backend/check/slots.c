/* SPDX-License-Identifier: MIT */
#include "backend/check/slots.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define MOST  1200u
#define RULES 4u
#define EACH  2000u

static struct lb_check_slots all;
static struct lb_check_slot slots[RULES][EACH];

static int setup(void **state)
{
	lb_check_slots_init(&all, MOST);
	for (uint32_t r = 0; r < RULES; r++)
		for (uint32_t i = 0; i < EACH; i++)
			lb_check_slot_init(&all, &slots[r][i], r);
	return 0;
}

static void ask(uint32_t rule, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++)
		lb_check_slot_ask(&all, &slots[rule][i]);
}

/* Starts what may start, and returns how many. <silent>: each grows old at once. */
static uint32_t run(bool silent)
{
	struct lb_check_slot *s;
	uint32_t count = 0;

	for (; (s = lb_check_slots_next(&all)); count++)
		if (silent)
			lb_check_slot_age(&all, s);
	return count;
}

static void young_checks_leave_room_for_another_rule(void **state)
{
	ask(0, EACH);
	assert_int_equal(run(false), LB_CHECK_YOUNG_MAX / 2);
	ask(1, 3);
	assert_int_equal(run(false), 3);
}

static void silent_backends_leave_room_for_another_rule(void **state)
{
	for (uint32_t r = 0; r < 3; r++)
		ask(r, EACH);
	assert_int_equal(run(true), MOST / 4 * 3);
	assert_int_equal(all.shares[0].running, MOST / 4);
	ask(3, 100);
	assert_int_equal(run(true), 100);
}

static void every_check_gets_its_turn_in_order(void **state)
{
	ask(0, EACH);
	assert_int_equal(run(true), MOST / 2);
	lb_check_slot_release(&all, &slots[0][EACH - 1]); /* it has only waited */
	for (uint32_t i = 0; i < EACH - 1; i++) {
		assert_true(slots[0][i].running);
		lb_check_slot_release(&all, &slots[0][i]);
		assert_int_equal(run(true), i + MOST / 2 < EACH - 1);
	}
	assert_int_equal(all.running + all.young, 0);
	assert_true(lb_list_empty(&all.waiting));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(young_checks_leave_room_for_another_rule, setup),
		cmocka_unit_test_setup(silent_backends_leave_room_for_another_rule, setup),
		cmocka_unit_test_setup(every_check_gets_its_turn_in_order, setup),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
