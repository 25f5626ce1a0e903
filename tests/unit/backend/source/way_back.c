/* SPDX-License-Identifier: MIT */
/* way_back: the verdicts that rounds of probes lead to. */
#include "backend/source/way_back.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

static const struct lb_origin one = {.hash = 1}, two = {.hash = 3}, three = {.hash = 5};
static struct lb_way_back w;
static struct lb_way_back_work work;

static int begin(void **state)
{
	lb_way_back_init(&w);
	return 0;
}

static bool suspect(const struct lb_origin *client, bool neighbour)
{
	return lb_way_back_suspect(&w,
				   &(struct lb_suspect){.client = *client, .neighbour = neighbour});
}

/* The first suspect stays without an answer. Returns the verdict of the last round. */
static enum lb_way_back_verdict silence(uint32_t rounds, uint64_t now_ms)
{
	while (--rounds)
		assert_int_equal(lb_way_back_judge(&w, 0, LB_WAY_BACK_SILENCE, now_ms),
				 LB_WAY_BACK_OPEN);
	return lb_way_back_judge(&w, 0, LB_WAY_BACK_SILENCE, now_ms);
}

static void the_verdict_on_a_backend_lasts_until_a_client_is_answered(void **state)
{
	assert_true(suspect(&one, false));
	assert_int_equal(silence(LB_WAY_BACK_ROUNDS, 0), LB_WAY_BACK_BACKEND);
	assert_true(lb_way_back_next(&w, 100 * LB_WAY_BACK_AVOID_MS, &work));
	assert_true(work.missed.hash == one.hash && !work.count);
	assert_false(lb_way_back_worked(&w, &three, true));
	assert_int_equal(lb_way_back_verdict(&w, &two), LB_WAY_BACK_BACKEND);
	assert_true(lb_way_back_worked(&w, &two, false));
	assert_int_equal(lb_way_back_verdict(&w, &one), LB_WAY_BACK_OPEN);
	assert_false(lb_way_back_next(&w, 0, &work));
}

static void one_answer_clears_a_suspect(void **state)
{
	(void)suspect(&one, false);
	assert_int_equal(silence(LB_WAY_BACK_ROUNDS - 1, 0), LB_WAY_BACK_OPEN);
	(void)lb_way_back_worked(&w, &one, false);
	assert_int_equal(silence(1, 0), LB_WAY_BACK_OPEN);
	assert_false(suspect(&one, false));
	assert_int_equal(silence(LB_WAY_BACK_ROUNDS - 1, 0), LB_WAY_BACK_OPEN);
	assert_int_equal(lb_way_back_judge(&w, 0, LB_WAY_BACK_ERROR, 0), LB_WAY_BACK_OPEN);
	assert_false(lb_way_back_next(&w, 0, &work));
}

static void a_client_that_fails_alone_takes_the_backend_from_no_other(void **state)
{
	for (int neighbour = 0; neighbour < 2; neighbour++) {
		assert_true(suspect(&one, neighbour));
		if (!neighbour)
			(void)lb_way_back_worked(&w, &two, false);
		assert_int_equal(silence(LB_WAY_BACK_ROUNDS, 7), LB_WAY_BACK_CLIENT);
		assert_true(lb_way_back_next(&w, 6 + LB_WAY_BACK_AVOID_MS, &work));
		assert_int_equal(lb_way_back_verdict(&w, &one), LB_WAY_BACK_CLIENT);
		assert_int_equal(lb_way_back_verdict(&w, &three), LB_WAY_BACK_OPEN);
		assert_false(lb_way_back_next(&w, 7 + LB_WAY_BACK_AVOID_MS, &work));
		assert_int_equal(lb_way_back_verdict(&w, &one), LB_WAY_BACK_OPEN);
	}
}

static void suspects_and_verdicts_are_bounded(void **state)
{
	const struct lb_origin last = {.hash = LB_WAY_BACK_CLIENTS + 1}, second = {.hash = 2};

	for (uint64_t i = 1; i <= last.hash; i++) {
		assert_int_equal(suspect(&(struct lb_origin){.hash = i}, true), i == 1);
		assert_int_equal(silence(LB_WAY_BACK_ROUNDS, i), LB_WAY_BACK_CLIENT);
	}
	assert_int_equal(lb_way_back_verdict(&w, &one), LB_WAY_BACK_OPEN);
	assert_int_equal(lb_way_back_verdict(&w, &second), LB_WAY_BACK_CLIENT);
	assert_int_equal(lb_way_back_verdict(&w, &last), LB_WAY_BACK_CLIENT);
	for (uint64_t i = 0; i < 100; i++)
		(void)suspect(&(struct lb_origin){.hash = 100 + i / 2}, false);
	assert_true(lb_way_back_next(&w, 0, &work));
	assert_int_equal(work.count, LB_WAY_BACK_SUSPECTS);
	assert_int_equal(work.suspects[1].client.hash, 101);
}

static void the_two_witnesses_differ_and_follow_the_clients(void **state)
{
	struct lb_origin all[2];

	lb_witnesses_note(&w.witnesses, &one, 10);
	lb_witnesses_note(&w.witnesses, &one, 11);
	lb_witnesses_note(&w.witnesses, &two, 12);
	lb_witnesses_note(&w.witnesses, &three, 13);
	lb_witnesses_read(&w.witnesses, all);
	assert_true(all[0].hash == two.hash && all[1].hash == one.hash);
	lb_witnesses_note(&w.witnesses, &three, 2000);
	lb_witnesses_read(&w.witnesses, all);
	assert_true(all[0].hash == three.hash && all[1].hash == two.hash);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(the_verdict_on_a_backend_lasts_until_a_client_is_answered,
				       begin),
		cmocka_unit_test_setup(one_answer_clears_a_suspect, begin),
		cmocka_unit_test_setup(a_client_that_fails_alone_takes_the_backend_from_no_other,
				       begin),
		cmocka_unit_test_setup(suspects_and_verdicts_are_bounded, begin),
		cmocka_unit_test_setup(the_two_witnesses_differ_and_follow_the_clients, begin),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
